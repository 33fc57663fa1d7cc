# The container image and its variant for root, as archives for docker load, podman load and ctr images import.
# shellcheck shell=bash disable=SC2154 # build sets the variables

# Everything of it is in the build's own folder: it needs no daemon and no registry.
own_buildah() { TMPDIR=$work buildah --root "$work/images" --runroot "$work/images-run" --storage-driver vfs "$@"; }

# What a Containerfile could make only by running a program, of which the image has none: links, and /tmp with its mode.
make_image_files() { # FOLDER
  local name
  mkdir -p "$1/links" "$1/world-writable/tmp"
  for name in "${programs[@]}"; do ln -s "../../bin/$name" "$1/links/$name"; done
  ln -s etcd "$1/links/etcd-entrypoint"
}

# The Containerfile's BASE, from this machine. Its CAs are Mozilla's, without those that an administrator has added.
make_base_image() {
  local root=$work/base container library
  put 755 /lib64/ld-linux-x86-64.so.2 "$root/lib64/ld-linux-x86-64.so.2"
  for library in libc.so.6 libm.so.6 libdl.so.2 libpthread.so.0 \
    $(objdump -p "$work"/bin/* | awk '$1 == "NEEDED" && $2 ~ /^libgcc_s/ { print $2 }'); do
    put 755 "/lib/x86_64-linux-gnu/$library" "$root/lib/x86_64-linux-gnu/$library"
  done
  mkdir -p "$root/etc/ssl/certs"
  (LC_ALL=C && awk 1 /usr/share/ca-certificates/mozilla/*.crt) >"$root/etc/ssl/certs/ca-certificates.crt" ||
    fail "the image needs CA certificates: apt-get install ca-certificates"
  container=$(own_buildah from scratch) || fail "buildah does not work here; IMAGES=no leaves the images out"
  own_buildah add --quiet "$container" "$root" / >/dev/null
  own_buildah commit --quiet --rm "$container" localhost/base >/dev/null
}

make_image() { # OWNER SUFFIX
  local tag=etcd:${version/+/_}$2 archive=$out/etcd-image-v$version$2-$arch.tar
  own_buildah build --quiet --pull-never --format docker --timestamp "$SOURCE_DATE_EPOCH" --tag "$tag" \
    --build-arg BASE=localhost/base --build-arg "OWNER=$1" --file "$packaging/container/Containerfile" \
    "$work/context" >/dev/null || fail "buildah cannot build $tag; IMAGES=no leaves the images out"
  rm -f "$archive"
  # By way of standard output, because buildah would take a colon in the path for its end.
  own_buildah push --quiet "$tag" "docker-archive:/dev/stdout:docker.io/library/$tag" | cat >"$archive"
  say "${archive##*/} holds the image $tag"
}

make_images() {
  [[ $images == yes ]] || return 0
  cp -Rl "$work/bin" "$work/context"
  mkdir "$work/context/data"
  make_image_files "$work/context/image"
  make_base_image
  make_image 65532 ""
  make_image 0 -root
  # Without root, the files of the user 65532 can be removed only from within buildah's user namespace.
  own_buildah rmi --all --force >/dev/null
}

# Decides, before anything is compiled, whether this build makes images.
choose_images() {
  local obstacle=""
  command -v buildah >/dev/null || obstacle="buildah is missing; on Debian or Ubuntu: apt-get install buildah"
  [[ $arch == amd64 && -z $binutils ]] || obstacle="they are made only for amd64, and on amd64"
  images=${IMAGES:-}
  [[ $images =~ ^(yes|no|)$ ]] || fail "IMAGES is yes or no, not '$images'"
  [[ $images != yes || -z $obstacle ]] || fail "the images cannot be made: $obstacle"
  if [[ -z $images && -n $obstacle ]]; then
    say "left out: the images; $obstacle"
    images=no
  fi
  images=${images:-yes}
}
