# The cache outside the checkout, for fetched tools and compiled dependencies. docs/internals/testing.md describes it.
# shellcheck shell=bash

cache=$(realpath -m "${ETCD_CI_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/etcd-ci}")
# shellcheck disable=SC2034 # for the scripts that source this one
tools=$cache/tools
export PACKAGING_CACHE=$cache/packaging
# As in tests/get-reference-etcd. Go's cache shares a compiled package only between builds with equal settings.
export CGO_ENABLED=0

# Debian's packages and Python's environments work only on the system that they were fetched for.
system_release() {
  grep -s '^PRETTY_NAME=' /etc/os-release || true
  python3 -c 'import sys; print(sys.base_prefix, sys.version_info[:2])' 2>/dev/null || true
}

# Fills an emptied FOLDER by `COMMAND FOLDER ARGUMENT...`, unless the same call has succeeded before.
# The arguments must therefore name the version.
cached() { # FOLDER COMMAND ARGUMENT...
  local pin
  pin="$* $(system_release)"
  mkdir -p "${1%/*}" || return 1
  (
    flock 9
    [[ $(cat "$1/.complete" 2>/dev/null) != "$pin" ]] || exit 0
    rm -f "$1/.complete" && rm -rf "$1" && "$2" "$1" "${@:3}" 9>&- && printf '%s\n' "$pin" >"$1/.complete"
  ) 9>"$1.lock"
}

from_pypi() { # FOLDER ARGUMENT-OF-PIP...
  python3 -m venv "$1" && twice "$1/bin/pip" install --quiet --disable-pip-version-check "${@:2}"
}

from_go() { GOBIN=$1 twice go install "$2"; } # FOLDER PACKAGE@VERSION

is_held_by_this_checkout() { [[ ${CI:-} != true && $(<"$cache/lock") == "$PWD" ]]; }

# Holds the cache until this shell ends. Its children must close descriptor 8, or one that is left over keeps the lock.
# Runs of one checkout need the same files, so they share the cache. A run with CI=true deletes builds, and shares nothing.
lock_cache() {
  mkdir -p "$cache"
  exec 8>>"$cache/lock"
  if ! flock --nonblock 8; then
    if flock --shared --nonblock 8 && is_held_by_this_checkout; then return; fi
    say "waiting for another run that uses $cache"
    # A run of this checkout that has just begun is about to share the cache.
    if flock --shared 8 && is_held_by_this_checkout; then return; fi
    flock 8
  fi
  empty_if_over 4 "$PACKAGING_CACHE"
  if [[ ${CI:-} != true ]]; then
    say "$PWD" >"$cache/lock"
    flock --shared 8
    # Another run can take the lock while it changes from exclusive to shared.
    is_held_by_this_checkout || lock_cache
  fi
}

# For the folders that gain files with every new dependency or toolchain; all others are replaced when a version changes.
empty_if_over() { # GIGABYTES FOLDER
  [[ -d $2 && $(du --summarize --one-file-system --block-size=1G "$2" | cut -f 1) -gt $1 ]] || return 0
  say "$2 has grown beyond $1 GB and is emptied"
  # The marks go first, so that an interruption leaves nothing that counts as complete.
  rm -rf "$2"/*/complete "$2"/*/build/*/*/fingerprint
  rm -rf --one-file-system "$2"
}

# Cargo keeps the builds of each version and of each set of dependencies side by side.
remove_own_builds() {
  local packages profile
  mapfile -t packages < <(sed -n 's/^\(etcd[a-z-]*\) = { path = .*/--package=\1/p' Cargo.toml)
  for profile in dev bench; do cargo clean --locked --quiet --package=etcd "${packages[@]}" --profile "$profile"; done
}

remove_test_files() {
  # Cargo creates this directory only when it compiles a test, so it must stay.
  [[ ! -d $cache/cargo/tmp ]] || find "$cache/cargo/tmp" -mindepth 1 -delete
  [[ ! -d $cache/clients ]] || find "$cache/clients" -maxdepth 1 -type f ! -name '.*' -delete
}
