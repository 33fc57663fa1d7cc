# shellcheck shell=sh disable=SC2154 # new_host.sh sets host and host_pid, and mod.rs sets transcripts
# The hosts and terminals in which the manual's blocks run. The programs are the real ones; only cargo has a stand-in.
# own_network.rs begins a shell with this in a folder that holds the programs.
top=$PWD
# Processes are found by the numbers they have here.
mount -t proc proc /proc
# Seconds until a block that neither ends nor serves is a failure.
timeout=300

# Cargo's programs are those that the tests have built.
cat > cargo <<'CARGO'
#!/bin/sh -eu
[ "$1" = run ] || { echo "cargo $1 belongs into a block marked 'sh ci'" >&2; exit 1; }
shift
program=etcd
while [ $# != 0 ]; do
  case $1 in
  --release | --locked) shift ;;
  --bin) program=$2; shift 2 ;;
  --) shift; break ;;
  *) echo "the stand-in for cargo does not know $1" >&2; exit 1 ;;
  esac
done
exec "$program" "$@"
CARGO
chmod 755 cargo

# Variables that a block exports are there in the next one.
terminal() { # BLOCK [PREFIX...]
  block=$1
  shift
  "$@" nsenter --target "$host_pid" --net --mount sh -euc "
    cd '$host/home'; export HOME=\$PWD PATH='$top':\$PATH
    # Unoptimised servers on a busy machine take seconds to check a password.
    export ETCDCTL_DIAL_TIMEOUT=1m ETCDCTL_COMMAND_TIMEOUT=1m
    [ ! -e ../variables ] || . ../variables
    . '$top/$block'; export -p > ../variables" >> "$top/$block.log" 2>&1
}

failed() { # BLOCK HOW
  { echo "the block $1 $2:"; cat "$top/$1"; tail -n 30 "$top/$1.log" "$host"/home/*.log; } >&2
  exit 1
}

play() { # BLOCK
  terminal "$1" timeout --foreground "$timeout" || failed "$1" "ended with $?"
  keep_transcript "$transcripts" "$top/$1" < "$top/$1.log"
}

# A block that ends with a server in the foreground. The reader goes on once it serves, in a new terminal.
play_server() { # BLOCK
  : > "$top/$1.log"
  terminal "$1" &
  deadline=$(($(date +%s) + timeout))
  until grep -qE 'ready to (serve|proxy) client requests|started gRPC proxy|serving certificates|Restorable from' "$top/$1.log"; do
    kill -0 $! 2>/dev/null || failed "$1" "ended instead of serving"
    [ "$(date +%s)" -lt "$deadline" ] || failed "$1" "does not serve"
    sleep 0.05
  done
  rm -f "$host/variables"
}
