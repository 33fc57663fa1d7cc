# Jobs that run beside each other. What one prints is shown in one piece when it has ended.
# shellcheck shell=bash disable=SC2154 # run sets the variables

declare -A begun=()
failed=()

begin() { # NAME FUNCTION
  (
    SECONDS=0
    "$2"
    say "$1 took $SECONDS s"
  ) >"$work/job-$1.log" 2>&1 &
  begun[$1]=$!
}

collect() { # NAME
  wait "${begun[$1]}" || failed+=("$1")
  unset "begun[$1]"
  cat "$work/job-$1.log"
}
stop_if_failed() { [[ ${#failed[@]} == 0 ]] || fail "${failed[*]}"; }

finish() { # NAME
  collect "$1"
  stop_if_failed
}

# Whichever ends first. `wait -n` would overlook one that has ended already.
collect_next() {
  local name
  while true; do
    for name in "${!begun[@]}"; do
      if ! kill -0 "${begun[$name]}" 2>/dev/null; then
        collect "$name"
        return
      fi
    done
    sleep 0.2
  done
}

finish_all() {
  while [[ ${#begun[@]} != 0 ]]; do collect_next; done
  stop_if_failed
}
