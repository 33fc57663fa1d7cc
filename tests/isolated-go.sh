# Runs Go tests in a network of their own.
# shellcheck shell=bash

# Runs a command with loopback only, and without the variables that would configure an etcd.
isolated() {
  env -i PATH="$PATH:/usr/sbin" TMPDIR="${TMPDIR:-/tmp}" setpriv --pdeathsig KILL unshare --user --map-root-user --net \
    sh -c 'ip link set lo up && exec "$@"' sh "$@"
}

# Ends the script if this machine cannot run the suite that $1 names.
skip_unless_runnable() {
  command -v go >/dev/null || { echo "SKIPPED: $1: Go is not installed"; exit 0; }
  isolated true || { echo "SKIPPED: $1: a network namespace cannot be created"; exit 0; }
}
