# Which Rust tests the steps run. The step inventory fails if a test is in none of these selections.
# shellcheck shell=bash

# The modules whose ignored tests the step faults runs.
long_faults="archive::production cluster::faults durability::damage durability::encrypted durability::faults"
# Tests that are processes of other tests, which start them.
children="discovery::name_server _in_this_process"
long_searches="with_one_accident with_three_accidents short_lives_of_five"
long_tests=$(grep -v '^#' .ci/long-tests | xargs)

without() { for filter; do printf -- '--skip %s ' "$filter"; done; }
# The arguments of `cargo test`.
# shellcheck disable=SC2086 # the lists are split into words
declare -A selection=(
  [newcomer]="--"
  [support]="--workspace --lib -- linearizability::"
  [processes]="--test it -- $(without $long_tests)"
  [searches]="--lib -- --ignored $(without $children $long_searches)"
  [comparisons]="--test it -- --ignored $(without $children $long_faults cluster::upgrade cert::upgrade agents_of_two_releases cluster::fleet many_joins many_repairs $long_tests)"
  [faults]="--test it -- --ignored $long_faults $(without $long_tests)"
  [fleet]="--test it -- --ignored cluster::fleet"
  [upgrade]="--test it -- --include-ignored cluster::upgrade cert::upgrade"
  [mixed-agents]="--test it -- --ignored agents_of_two_releases"
  [long]="--test it -- --include-ignored $long_tests"
  [long-searches]="--lib -- --ignored $long_searches"
  [joins]="--test it -- --ignored many_joins many_repairs"
)

# `cargo test` with the duration of each test, for which libtest wants RUSTC_BOOTSTRAP. Only the test programs get that
# variable, because it would make Cargo build the dependencies again.
timed_test() { # ARGUMENT... -- ARGUMENT-OF-LIBTEST...
  cargo test --locked --no-fail-fast --config 'target."cfg(all())".runner = ["env", "RUSTC_BOOTSTRAP=1"]' "$@" \
    -Z unstable-options --report-time
}

# A step may set further arguments of `cargo test` here.
cargo_options=()
run_tests() { # SELECTION ARGUMENT-OF-LIBTEST...
  # shellcheck disable=SC2086 # the arguments are split into words
  timed_test "${cargo_options[@]}" ${selection[$1]} "${@:2}"
}

# Prints each test as "PROGRAM NAME".
list_tests() { # ARGUMENT... -- ARGUMENT-OF-LIBTEST...
  cargo test --locked "$@" --list 2>&1 |
    awk '$1 == "Running" { program = $NF; gsub(/.*\/|-[0-9a-f]*\)$/, "", program) } /: test$/ { print program, $1 }' |
    sed 's/:$//' | sort
}

# shellcheck disable=SC2086 # the arguments are split into words
selected_tests() { # SELECTION
  case ${selection[$1]} in
  *-ignored*) list_tests ${selection[$1]} ;;
  *) comm -23 <(list_tests ${selection[$1]}) <(list_tests ${selection[$1]} --ignored) ;;
  esac
}

modules() { sed 's/::[^:]*$//' | sort -u; }

check_long_tests() { # ALL-TESTS
  local tests long wrong
  tests=$(sed -n 's/^it //p' <<<"$1")
  long=$(tr ' ' '\n' <<<"$long_tests" | sort)
  wrong=$(comm -13 - <(echo "$long") <<<"$tests")
  [[ -z $wrong ]] || fail ".ci/long-tests names tests that do not exist:"$'\n'"$wrong"
  wrong=$(comm -23 <(modules <<<"$long") <(comm -23 - <(echo "$long") <<<"$tests" | modules))
  [[ -z $wrong ]] || fail ".ci/long-tests leaves these modules no test in the default tier:"$'\n'"$wrong"
}

step_inventory() {
  local name all unselected
  all=$(list_tests --workspace --lib --bins --test '*' --)
  [[ -n $all ]] || fail "Cargo lists no test"
  for name in "${!selection[@]}"; do
    grep -q "run_tests $name\b" .ci/run || fail "no step runs the selection $name"
  done
  unselected=$(comm -23 - <(for name in "${!selection[@]}"; do selected_tests "$name"; done | sort -u) <<<"$all" |
    grep -vE "${children// /|}" || true)
  [[ -z $unselected ]] || fail "these tests belong to no step; add them in .ci/selections.sh:"$'\n'"$unselected"
  check_long_tests "$all"
  evidence "each of $(wc -l <<<"$all") tests belongs to a step"
}
