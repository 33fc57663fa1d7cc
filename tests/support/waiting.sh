# Waiting for a fact, for all shell scripts of the tests.
# shellcheck shell=dash

# Repeats a command in this shell until it succeeds. Fails once SECONDS have passed and ATTEMPTS have been made.
# LOG then has the output of the last attempt. The variables have a prefix because the command sees them.
poll() { # SECONDS ATTEMPTS PAUSE LOG COMMAND...
  local poll_deadline poll_attempts="$2" poll_pause="$3" poll_log="$4"
  poll_deadline=$(($(date +%s) + $1))
  shift 4
  until "$@" >"$poll_log" 2>&1; do
    poll_attempts=$((poll_attempts - 1))
    [ "$poll_attempts" -gt 0 ] || [ "$(date +%s)" -lt "$poll_deadline" ] || return 1
    sleep "$poll_pause"
  done
}
