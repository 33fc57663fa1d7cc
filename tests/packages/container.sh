# The image, as the build made it, and the manifests for Kubernetes.
# shellcheck shell=bash

# Everything of it is in the test's own folder; no daemon, no registry, no privileges beyond chroot.
images() { TMPDIR=$work buildah --root "$work/images" --runroot "$work/images-run" --storage-driver vfs "$@"; }
export BUILDAH_ISOLATION=chroot

check_image() {
  local container root user
  container=$(images from --quiet "docker-archive:$first/etcd-image-v$version-amd64.tar")
  root=$(images mount "$container")
  user=$(images inspect --format '{{.OCIv1.Config.User}}' "$container")
  check "the image's user is a number" test "$user" = 65532:65532
  check "nothing else can be run there" \
    test "$(find "$root" -type f -perm /111 -not -name '*.so*' -printf '%P\n' | sort | xargs)" = \
    "usr/bin/etcd usr/bin/etcdctl usr/bin/etcdutl"
  for name in etcdctl etcdutl; do
    check "$name runs in the image" images run "$container" -- "/usr/bin/$name" version
  done
  check "the image serves" timeout 120 unshare --net --pid --fork --kill-child --mount-proc \
    bash "$here/image.sh" "$work" "$container"
  images umount "$container" >/dev/null
}

check_manifests() {
  local folder=$work/kubernetes
  check "Kubernetes' schema knows the manifests" \
    "$validator/bin/kubernetes-validate" --strict "$source"/packaging/kubernetes/{etcd,any-size}.yaml
  sed 's/readinessProbe/readynessProbe/' "$source/packaging/kubernetes/etcd.yaml" >"$work/wrong.yaml"
  refused "Kubernetes' schema finds a fault" "$validator/bin/kubernetes-validate" --strict "$work/wrong.yaml"
  mkdir "$folder"
  check "the certificates of the manifests are made" \
    env PATH="$programs:$PATH" "$source/packaging/kubernetes/make-pki" "$folder/pki"
  check "three members with the settings of the manifests are ready, and one cluster" \
    timeout 120 unshare --net --mount --pid --fork --kill-child --mount-proc "$validator/bin/python" "$here/members.py" \
    "$source/packaging/kubernetes/etcd.yaml" "$folder/pki-authority" "$folder/pki" "$programs"
}
