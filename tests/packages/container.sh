# The image, as the build made it, the Compose file, and manifests for Kubernetes.
# shellcheck shell=bash

# Everything of it is in the test's own folder; no daemon, no registry, no privileges beyond chroot.
images() { TMPDIR=$work buildah --root "$work/images" --runroot "$work/images-run" --storage-driver vfs "$@"; }

# In namespaces of its own, as the ports are the usual ones; whatever it starts ends with it.
isolated_python() { # SCRIPT ARGUMENT...
  timeout 600 unshare --net --mount --pid --fork --kill-child --mount-proc "$validator/bin/python" -B "$here/$1" "${@:2}"
}

# Into the folder $work/image$SUFFIX, as containers.py reads it.
unpack_image() { # SUFFIX USER
  local archive=$first/etcd-image-v$version$1-amd64.tar folder=$work/image$1 container
  mkdir "$folder"
  container=$(images from --quiet "docker-archive:$archive")
  ln -s "$(images mount "$container")" "$folder/root"
  images inspect "$container" >"$folder/inspect.json"
  check "image$1 has its tag" grep -qF "\"docker.io/library/etcd:${version/+/_}$1\"" <(tar -xOf "$archive" manifest.json)
  check "its user is the number $2" test "$(images inspect --format '{{.OCIv1.Config.User}}' "$container")" = "$2:$2"
  check "nothing else can be run there" \
    test "$(find "$folder/root/" -type f -perm /111 -not -name '*.so*' -printf '%P\n' | sort | xargs)" = \
    "usr/bin/etcd usr/bin/etcdctl usr/bin/etcdutl"
  check "it has the public CAs" \
    test "$(grep -c '^-----BEGIN CERTIFICATE-----$' "$folder/root/etc/ssl/certs/ca-certificates.crt")" -gt 50
}

check_image() {
  unpack_image "" 65532
  unpack_image -root 0
  check "the tar has what the Containerfile copies" ls -d "$programs"/image/{links/etcd-entrypoint,world-writable/tmp}
  dpkg-deb --extract "$debian_etcd"/etcd-server_*.deb "$work/image/go"
  check "the images stand in for the Go etcd's, also in kubeadm's pod, and hide no data" \
    isolated_python image.py "$work/image" "$work/image-root" "$work/image/go/usr/bin/etcd"
  check "the services of the Compose file serve, renew their certificates and survive lost volumes" \
    isolated_python compose.py "$source/packaging/compose/compose.yaml" "$work/image"
}

# The manifests need Kubernetes' API, so only tests/kubernetes runs them.
check_manifests() {
  local folder=$work/kubernetes manifests=$source/packaging/kubernetes
  check "Kubernetes' schema knows the manifests" "$validator/bin/kubernetes-validate" --strict "$manifests"/*.yaml
  sed 's/readinessProbe/readynessProbe/' "$manifests/etcd.yaml" >"$work/wrong.yaml"
  refused "Kubernetes' schema finds a fault" "$validator/bin/kubernetes-validate" --strict "$work/wrong.yaml"
  mkdir "$folder"
  check "the CAs for the manifests are made" env PATH="$programs:$PATH" "$manifests/make-pki" "$folder/pki"
  check "the files for their Secret exist" \
    ls "$folder"/pki/{,client-,peer-}ca.crt "$folder"/pki-authority/ca/{client,peer}-ca.key
}
