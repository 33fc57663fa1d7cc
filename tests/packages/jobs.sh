# Jobs that run beside each other. What one prints is shown in one piece when it has ended.
# shellcheck shell=bash disable=SC2154 # run sets the variables

declare -A begun=()
failed=()
run_group=etcd-packages-$$

# Control groups count the time of all processes, also of those that die with their container.
cpu_time_of() { # GROUP
  local group
  for group in $(groups_of "$1"); do
    [[ ! -e $group/cpu.stat ]] || awk '$1 == "usage_usec" { printf ", %.0f s of CPU", $2 / 1e6 }' "$group/cpu.stat"
  done
}

begin() { # NAME FUNCTION
  (
    SECONDS=0 job=$1 job_group=$run_group/$1
    enter_group "$job_group"
    "$2"
    say "$job took $SECONDS s$(cpu_time_of "$job_group")"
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
