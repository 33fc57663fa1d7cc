# The version numbers, and the update of a running service from the previous version.
# shellcheck shell=bash disable=SC2154 # run sets the variables

check_version() {
  check "the changelog begins with this version" test "$(changelog_versions | sed -n 1p)" = "${version#*+}"
  check "its versions descend" sort --check --unique --reverse --version-sort <(changelog_versions)
  check "the manifests and the Compose file name the image of this version" \
    test "$(sed -n 's/^ *image: //p' "$source"/packaging/{kubernetes,compose}/*.yaml | tr -d '"' | sort -u)" = \
    "etcd:${version/+/_}"
}

previous_sources() { # FOLDER
  local commit
  mkdir "$1"
  commit=$(previous_commit)
  if git -C "$source" cat-file -e "$commit" 2>/dev/null; then
    say "the previous version is that of commit $commit"
    git -C "$source" archive "$commit" | tar -C "$1" -x
  else
    say "without Git's history, the previous version is this checkout with the changelog's second number"
    cp -R "$source"/{Cargo.toml,LICENSE,*.md,docs,packaging,src,systemd} "$1"
    sed -i "s/^version = .*/version = \"$(changelog_versions | sed -n 2p)\"/" "$1/Cargo.toml"
  fi
}

# An earlier version's own build gives the numbers, scriptlets, units and settings. The steps that need its crates are replaced.
build_earlier() { # SOURCES PROGRAMS FOLDER
  cat >>"$1/packaging/lib/tree.sh" <<'STEPS'
build_binaries() { install -D --strip --target-directory="$1" "$BINARIES"/etcd{,ctl,utl}; }
check_binaries() { :; }
make_bill_of_materials() { bill=etcd.cdx.json && touch "$out/$bill" "$work/THIRD-PARTY"; }
make_tar() { :; }
make_checksums() { :; }
STEPS
  COMPRESS=no IMAGES=no BINARIES=$2 "$1/packaging/build" "$3"
}
# Compiling its programs would take many minutes, so today's stand in by default.
build_previous() {
  previous_sources "$work/previous-sources"
  build_earlier "$work/previous-sources" "${ETCD_EARLIER_DIR:-$programs}" "$work/previous"
}

update_previous() {
  [[ -n ${ETCD_EARLIER_DIR:-} ]] || echo "LEFT OUT: package upgrades from older binaries: the old test package contains this version's binaries"
  build_previous
  serve_through_updates "$work/previous"
  rm -r "$work"/previous{,-sources}
}

update_release() { # EARLIER-VERSION
  build_release "$1"
  serve_through_updates "$work/earlier"
}

serve_through_updates() { # FOLDER-OF-PACKAGES
  local root=$1-root part
  for part in update-rpm update-deb; do
    cp -a "$base" "$root"
    boot "$root" "$part" --bind-ro="$1:/srv/previous" --bind-ro="$work/stand-ins/RPMS:/srv/theirs"
    rm -rf --one-file-system "$root"
  done
}
