# Machines with the package and a systemd of their own, and one with a client: every one of them a network namespace
# on one wire. life.sh says what happens to them.
# shellcheck shell=bash

wire=etcd-packages-$$-wire
booted=()
# Host N begins with the manual's address 10.0.0.(4+N).
addresses=([1]=10.0.0.5 10.0.0.6 10.0.0.7 10.0.0.8)

host_root() { echo "$work/hosts/$1"; }

# The client stands at the wire's own end, and keeps the certificate that it was first given.
client() {
  ip netns exec "$wire" env -i "$programs/etcdctl" --command-timeout=10s --dial-timeout=2s \
    --cacert "$work/hosts/client/ca.crt" --cert "$work/hosts/client/writer.crt" --key "$work/hosts/client/writer.key" "$@"
}
at() { # NUMBER COMMAND...
  client --endpoints "https://${addresses[$1]}:2379" "${@:2}"
}

lay_wire() {
  ip netns add "$wire"
  ip -n "$wire" link add wire type bridge
  ip -n "$wire" addr add 10.0.0.254/24 dev wire
  ip -n "$wire" link set wire up
  ip -n "$wire" link set lo up
}

# A machine on which the package has just been installed, plugged in.
new_host() { # NUMBER
  local number=$1 root
  root=$(host_root "$number")
  rm -rf --one-file-system "$root"
  cp -a "$work/hosts/installed" "$root"
  echo "host$number" >"$root/etc/hostname"
  plug_in "$number"
}
plug_in() { # NUMBER
  local number=$1 space=$wire-$1
  if [[ ! -e /run/netns/$space ]]; then
    ip netns add "$space"
    ip -n "$wire" link add "host$number" type veth peer name host0 netns "$space"
    ip -n "$space" link set lo up
    ip -n "$space" link set host0 up
  fi
  ip -n "$wire" link set "host$number" master wire up
  set_address "$number" "10.0.0.$((4 + number))"
}
set_address() { # NUMBER ADDRESS
  addresses[$1]=$2
  ip -n "$wire-$1" addr flush dev host0 scope global
  ip -n "$wire-$1" addr add "$2/24" dev host0
}

# It returns when commands can be run there; the service may still wait for the others.
power_on() { # NUMBER...
  local number
  for number in "$@"; do
    remove_groups "$wire-$number"
    container "$wire-$number" --directory="$(host_root "$number")" --boot \
      --network-namespace-path="/run/netns/$wire-$number" >"$work/host$number.console" 2>&1 &
    booted[number]=$!
  done
  for number in "$@"; do eventually "host $number is up" on "$number" systemctl is-active basic.target; done
}
power_off() { # NUMBER...
  local number
  for number in "$@"; do
    check "host $number stops cleanly" stops_cleanly "$number"
    on "$number" systemctl --no-block poweroff
  done
  for number in "$@"; do
    wait "${booted[$number]}" || fail "host $number does not power off"
    unset "booted[$number]"
  done
}
stops_cleanly() { # NUMBER
  on "$1" systemctl stop etcd && [[ $(on "$1" systemctl show --value --property Result etcd) == success ]]
}
# The machine is gone at once, and its address is silent.
destroy() { # NUMBER
  ip -n "$wire" link set "host$1" down
  end_container "${booted[$1]}"
  unset "booted[$1]"
}

on() { # NUMBER COMMAND...
  local process
  process=$(first_process "${booted[$1]}") || { echo "host $1 does not run"; return 1; }
  nsenter --target "$process" --all -- env -i PATH=/usr/sbin:/usr/bin HOME=/root "${@:2}"
}

# Plays a block of the manual as root. TOKEN in it is the token that a block has printed last.
token=""
play_on() { # NUMBER BLOCK
  local printed
  sed "s|TOKEN|$token|" "$2" >"$(host_root "$1")/guest/block"
  printed=$(on "$1" bash /guest/play.sh /guest/block) || { tell_hosts; fail "on host $1: $(cat "$2")"; }
  keep_transcript "$transcripts" "$2" <<<"$printed"
  token=$(grep -m 1 '^etcd1\.' <<<"$printed" || echo "$token")
  say "ok: on host $1: $(head -n 1 "$2" | cut -c 1-70)"
}
run_on() { # NUMBER COMMAND-LINE
  echo "$2" >"$work/hosts/block"
  play_on "$1" "$work/hosts/block"
}

keep_output() { output=$("$@" 2>&1); } # COMMAND...
eventually() { # WHAT COMMAND...
  local what=$1 output
  shift
  poll 150 1 0.3 /dev/null keep_output "$@" || { tell_hosts; fail "$what"$'\n'"$* said at last: $output"; }
  say "ok: $what"
}
tell_hosts() {
  local number
  for number in "${!booted[@]}"; do
    printf -- '---- host %s: %s\n' "$number" "$(status_of "$number")"
    on "$number" journalctl --no-pager --output=cat --lines=25 --unit='etcd*' 2>&1 | cut -c 1-500 || true
  done
}

status_of() { on "$1" systemctl show --value --property StatusText etcd; }
says() { # NUMBER PATTERN
  local status
  status=$(status_of "$1")
  # shellcheck disable=SC2053 # it is a pattern
  [[ $status == $2 ]] || { echo "host $1 says: $status"; return 1; }
}
# The command fails, and says why.
fails_with() { # TEXT COMMAND...
  local output
  if output=$("${@:2}" 2>&1) || [[ $output != *"$1"* ]]; then echo "$output"; return 1; fi
}

# README's commands; the key comes by another way, as ever.
apt_from_web() { # ROOT
  install -D -m 644 "$first/etcd.asc" "$1/srv/etcd/apt/etcd.asc"
  sed "s|file:/srv/etcd|$at/first|" "$blocks/apt-install" >"$1/install"
  grep -q "] $at/first/apt stable main" "$1/install" &&
    chroot "$1" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive bash -e /install
}

prepare_hosts() {
  trap clean_hosts EXIT
  mkdir "$work/hosts"
  cp -a "$base" "$work/hosts/installed"
  check "apt installs from a web server, for all hosts" apt_from_web "$work/hosts/installed"
  copy_guest_scripts "$work/hosts/installed"
  lay_wire
}

# Also after a failure in the middle of it.
clean_hosts() {
  local number space
  stop_writer
  for number in "${!booted[@]}"; do end_container "${booted[$number]}"; done
  for space in "$wire" "$wire"-{1,2,3,4}; do
    if [[ -e /run/netns/$space ]]; then ip netns delete "$space"; fi
    remove_groups "$space"
  done
  rm -rf --one-file-system "$work/hosts"
}
