# Tells `results`, which writes the table of the release tier, what a step has tested.
# shellcheck shell=bash

# The steps that have a row in the results; none unless the tier release runs.
recorded=()
declare target
results=$target/release-results.md
own_version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)

is_recorded() { [[ " ${recorded[*]} " == *" $1 "* ]]; } # STEP

tested_commit() {
  local commit changes
  commit=$(git rev-parse --verify HEAD) &&
    changes=$(git status --porcelain) || return 1
  say "${commit:0:8}${changes:+ modified}"
}

# The step dist may have built the programs on another day.
note_shipped() { # FOLDER
  local printed commit
  printed=$("$1/etcd" --version)
  grep -qwF "$own_version" <<<"$printed" || fail "$1 has programs of another version than $own_version: run the step dist"
  commit=$(sed -n 's/^Git SHA: //p' <<<"$printed")
  if [[ $commit == "${ETCD_GIT_SHA:-}" ]]; then say "PROGRAMS: shipped"; else say "PROGRAMS: shipped, from ${commit:0:8}"; fi
}

record() { # STEP EXIT-CODE COMMIT LOG
  local programs
  case $1 in
  test | processes | searches | compat* | faults | long | fleet | upgrade | lives | seeds | repeats | hardened | imports)
    programs="debug${ETCD_SUBJECT_DIR:+ and those of ETCD_SUBJECT_DIR}"
    ;;
  cgroups | e2e | operations | conditions | packages | newcomer | fips) programs="debug" ;;
  *) programs=$(sed -n 's/^PROGRAMS: //p' "$4" | tail -n 1) ;;
  esac
  .ci/results --table "$results" --step "$1" --code "$2" --source "$own_version $3" --programs "$programs" --log "$4" \
    "${recorded[@]}"
}
