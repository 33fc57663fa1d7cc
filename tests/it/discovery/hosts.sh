# shellcheck shell=sh disable=SC2154 # new_host.sh sets host and host_pid
# Hosts on one network, on which each member that a script starts runs in the background.
# own_network.rs begins a shell with this in a folder that holds the programs.
top=$PWD
# Processes are found by the numbers they have here.
mount -t proc proc /proc
mkdir "$top/started"
ip link add wire type bridge 2>/dev/null && ip link set wire up

# A new host, on the shared network if it has an address.
host() { # NAME [ADDRESS]
  new_host "$1"
  mkdir "$host/etc/etcd"
  echo "$host_pid" > "$host/pid"
  [ $# = 1 ] && return
  ip link add "$1" type veth peer name eth0 netns "$(cat "$top/$1/pid")"
  ip link set "$1" master wire up
  in_host "$1" "ip addr add $2/24 dev eth0; ip link set eth0 up; ip route add default via $2"
}

in_host() { # NAME SCRIPT
  nsenter --target "$(cat "$top/$1/pid")" --net --mount sh -euc "$2"
}

# Runs a script on a host; variables that it exports are there in the host's next one.
block() { # HOST FILE
  in_host "$1" "
    top='$top'; cd '$top/$1/home'; export HOME=\$PWD PATH='$top':\$PATH
    # Unoptimised servers on a busy machine take seconds to check a password.
    export ETCDCTL_DIAL_TIMEOUT=1m ETCDCTL_COMMAND_TIMEOUT=1m
    [ ! -e ../variables ] || . ../variables
    . '$top/reader.sh'; . '$2'; export -p > ../variables"
}

cat > "$top/reader.sh" <<'READER'
# A reader starts servers in terminals of their own, and goes on once they serve.
start() { # WORDS-THAT-SAY-IT-SERVES PROGRAM ARGUMENT...
  ready=$1; shift
  name=$(mktemp "$top/started/XXXXXX")
  # Not this shell's own job, see below.
  (command "$@" > "$name" 2>&1 & echo "$! $name $ready" >> ../servers)
}
started() {
  # What the reader has started with `&` is written down when this returns.
  wait
  [ -e ../servers ] || return 0
  while read -r pid log ready; do
    until grep -q "$ready" "$log"; do
      kill -0 "$pid" 2>/dev/null || { cat "$log" >&2; exit 1; }
      sleep 0.05
    done
  done < ../servers
}
etcd() { start 'ready to serve client requests' etcd "$@"; }
etcdctl() { started; command etcdctl "$@"; }
curl() { started; command curl "$@"; }
READER
