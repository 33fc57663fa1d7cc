# Runs the steps of `run`, each whatever became of the ones before, and sums them up.
# shellcheck shell=bash

# The caller's folder for the logs of one run.
declare run
# The table of the release tier.
declare results
current=""
# The process group of the steps in the background.
background=""

# For a command whose failure does not keep the rest of its step from running. The step fails at its end.
check() { # COMMAND...
  "$@" && return
  say "FAILED: $*"
  has_failed=yes
}

# Adds to what the results of the release tier list as passed.
evidence() { say "EVIDENCE: $*"; }

# Like `check`, for a command whose output has nothing to count.
check_as() { # WHAT COMMAND...
  "${@:2}" && evidence "$1" && return
  say "FAILED: ${*:2}"
  has_failed=yes
}

# For a check that needs what this machine cannot reach. The verdict counts these lines.
not_checked() { say "NOT CHECKED: $*"; }

call_step() ( # STEP
  set -e
  has_failed=""
  "step_$1"
  [[ -z $has_failed ]]
)

# Writes the user and the system time of COMMAND, and of the processes that it has waited for, to FILE.
with_cpu_time() { # FILE COMMAND...
  local TIMEFORMAT='%0U %0S'
  { time "${@:2}" 2>&7 7>&-; } 7>&2 2>"$1"
}
cpu_seconds() { awk '{ sum += $1 + $2 } END { print sum + 0 }' "$@"; } # FILE...

run_step() { # STEP
  local log=$run/step-$1.log
  local began=$SECONDS
  local code
  local outcome=passed
  local commit=""
  if is_recorded "$1"; then commit=$(tested_commit); fi
  current=$1
  printf '\n==== %s ====\n' "$1"
  # Not `if` or `||`: in a condition, `set -e` would not apply to the step either.
  set +e
  with_cpu_time "$run/cpu-$1" call_step "$1" 2>&1 8>&- | tee "$log" 8>&-
  code=$?
  set -e
  if [[ ${CI:-} == true ]] && grep -aq '^SKIPPED: ' "$log"; then
    say "FAILED: with CI=true a skip is a failure" | tee --append "$log"
    code=1
  fi
  if is_recorded "$1" && ! record "$1" "$code" "$commit" "$log"; then
    say "FAILED: the result cannot be written to $results" | tee --append "$log"
    code=1
  fi
  [[ $code == 0 ]] || outcome=FAILED
  printf '==== %s: %s in %d s ====\n' "$1" "$outcome" "$((SECONDS - began))"
  printf '%14s %s %5d s, CPU %5d s%s\n' "$1" "$outcome" "$((SECONDS - began))" "$(cpu_seconds "$run/cpu-$1")" \
    "$(count_tests "$log")" >>"$run/summary"
  current=""
}

# Runs steps one after the other, in the processor time that the steps in the foreground leave.
start_in_background() { # STEP...
  local step
  set -m
  (
    exec 8>&-
    set +m
    renice --priority 19 --pid "$BASHPID" >/dev/null
    for step in "$@"; do run_step "$step"; done
  ) >"$run/background.log" 2>&1 &
  background=$!
  set +m
}

wait_for_background() {
  [[ -n $background ]] || return 0
  local code=0
  wait "$background" || code=$?
  background=""
  cat "$run/background.log"
  [[ $code == 0 ]] || fail "the steps in the background were ended, with the exit code $code"
}

failed_steps() { awk '$2 == "FAILED" { printf "%s%s", count++ ? " " : "", $1 }' "$run/summary"; }

report_interruption() {
  [[ -n $current ]] || return 0
  printf '\n==== interrupted in the step %s ====\n' "$current" >&2
  [[ ! -e $run/summary ]] || cat "$run/summary" >&2
}

count_tests() { # LOG
  awk '/^test result:/ { passed += $4; failed += $6; ignored += $8 }
    END { if (passed + failed) printf "  %d tests passed, %d failed, %d ignored", passed, failed, ignored }' "$1"
}

# The lines in which Cargo, libtest and our scripts name what has failed, or else the log's last line.
# A test's panic is repeated, because a CI service may keep only the end of a long log.
failures_in() { # LOG
  awk 'function report(text) { if (!seen[text]++) print text; found = 1 }
    /^failures:$/ { count = 0 }
    /^    [^ ]/ { tests[count++] = substr($0, 5) }
    /^---- .* stdout ----$/ { failed_test = $2 }
    is_message { panics[failed_test] = panics[failed_test] substr($0, 1, 600); is_message = 0 }
    /^thread .* panicked at / && failed_test && !panics[failed_test] { panics[failed_test] = " at " $NF " "; is_message = 1 }
    /^test result: FAILED/ { for (i = 0; i < count; i++) report("test " tests[i] panics[tests[i]]); failed_test = "" }
    /^(FAILED: |(FAIL|LOST|ERROR):? |error: could not |Diff in |In [^ ]+ line [0-9]+:|\.ci\/[a-z-]+: |[a-z0-9]+: FAILED: )/ { report($0) }
    NF { last = $0 }
    END { if (!found) print (last ? last : "the step printed nothing") }' "$1"
}

count_lines() { cat "$run"/step-*.log | grep -ac "^$1: " || true; } # PREFIX

show_slowest() {
  local slowest
  slowest=$(sed -n 's/^test \([^ ]*\) .* <\([0-9]*\)\.[0-9]*s>$/\2 \1/p' "$run"/step-*.log | sort --numeric-sort --reverse |
    awk 'NR <= 20 { printf "%6d s  %s\n", $1, $2 }')
  [[ -z $slowest ]] || printf '\n==== the slowest tests ====\n%s\n' "$slowest"
}

# Fails if a step has.
summarise() {
  local verdict="all passed"
  local gaps=""
  local kind count step failed
  failed=$(failed_steps)
  for kind in SKIPPED "NOT CHECKED"; do
    count=$(count_lines "$kind")
    [[ $count == 0 ]] || gaps+=", $count $kind"
  done
  [[ -z $gaps ]] || verdict=passed
  [[ -z $failed ]] || verdict="FAILED: $failed"
  printf '\n==== %s%s (%d s, CPU %d s) ====\n' "$verdict" "$gaps" "$SECONDS" "$(cpu_seconds "$run"/cpu-*)"
  cat "$run/summary"
  grep -ahE '^(SKIPPED|NOT CHECKED): ' "$run"/step-*.log || true
  for step in $failed; do
    printf '\nFailures of the step %s:\n' "$step"
    failures_in "$run/step-$step.log" | sed 's/^/  /'
  done
  [[ -z $failed ]]
}
