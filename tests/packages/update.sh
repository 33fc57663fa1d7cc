# The version numbers, and the update of a running service from the release in .ci/releases.sh.
# shellcheck shell=bash disable=SC2154 # run sets the variables

check_version() {
  check "the changelog begins with this version" test "$(changelog_versions | sed -n 1p)" = "${version#*+}"
  check "its versions descend" sort --check --unique --reverse --version-sort <(changelog_versions)
  check "the manifests and the Compose file name the image of this version" \
    test "$(sed -n 's/^ *image: //p' "$source"/packaging/{kubernetes,compose}/*.yaml | tr -d '"' | sort -u)" = \
    "etcd:${version/+/_}"
}

# The release's own build gives the numbers, scriptlets, units and settings. The steps that need its crates are replaced.
build_release() { # FOLDER
  local sources=$1-sources
  mkdir "$sources"
  git -C "$source" archive "$release_commit" | tar -C "$sources" -x
  cat >>"$sources/packaging/lib/tree.sh" <<'STEPS'
build_binaries() { install -D --strip --target-directory="$1" "$BINARIES"/etcd{,ctl,utl}; }
check_binaries() { :; }
make_bill_of_materials() { bill=etcd.cdx.json && touch "$out/$bill" "$work/THIRD-PARTY"; }
make_tar() { :; }
make_checksums() { :; }
STEPS
  COMPRESS=no IMAGES=no BINARIES=$ETCD_EARLIER_DIR "$sources/packaging/build" "$1"
  rm -r "$sources"
}

has_release() { # WHAT-NEEDS-IT
  [[ -z ${ETCD_EARLIER_DIR:-} ]] || return 0
  skipped "$1; ETCD_EARLIER_DIR must name the programs of $release_version"
  return 1
}

update_release() {
  local previous=$work/previous root=$work/previous-root part
  has_release "the update of a running service" || return 0
  build_release "$previous"
  for part in update-rpm update-deb; do
    cp -a "$base" "$root"
    boot "$root" "$part" --bind-ro="$previous:/srv/previous" --bind-ro="$work/stand-ins/RPMS:/srv/theirs"
    rm -rf --one-file-system "$root"
  done
  rm -r "$previous"
}
