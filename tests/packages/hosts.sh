# Three machines with the package and a systemd of their own, and a fourth with a client: every one of them a
# network namespace on one wire. They form a cluster by a token each; then the wire of the leader is pulled.
# shellcheck shell=bash

wire=etcd-packages-$$-wire
# Host N has the manual's address 10.0.0.(4+N).
address() { echo "10.0.0.$((4 + $1))"; }
booted=()

host_root() { echo "$work/hosts/$1"; }

# The fourth machine stands at the wire's own end.
client() {
  local pki
  pki=$(host_root 1)/etc/etcd/pki
  ip netns exec "$wire" env -i "$programs/etcdctl" --command-timeout=10s --dial-timeout=2s --cacert "$pki/ca.crt" \
    --cert "$pki/clients/admin.crt" --key "$pki/clients/admin.key" "$@"
}
at() { # NUMBER COMMAND...
  client --endpoints "https://$(address "$1"):2379" "${@:2}"
}

lay_wire() {
  ip netns add "$wire"
  ip -n "$wire" link add wire type bridge
  ip -n "$wire" addr add 10.0.0.254/24 dev wire
  ip -n "$wire" link set wire up
  ip -n "$wire" link set lo up
}

# One that is like the others, plugged in and booted.
start_host() { # NUMBER
  local number=$1 space=$wire-$1 root
  root=$(host_root "$number")
  cp -a "$work/hosts/installed" "$root"
  echo "db$number" >"$root/etc/hostname"
  ip netns add "$space"
  ip -n "$wire" link add "host$number" type veth peer name host0 netns "$space"
  ip -n "$wire" link set "host$number" master wire up
  ip -n "$space" link set lo up
  ip -n "$space" addr add "$(address "$number")/24" dev host0
  ip -n "$space" link set host0 up
  container "$space" --directory="$root" --boot --network-namespace-path="/run/netns/$space" \
    >"$work/host$number.console" 2>&1 &
  booted[number]=$!
}

on() { # NUMBER COMMAND...
  local process
  process=$(first_process "${booted[$1]}") || { echo "host $1 does not run"; return 1; }
  nsenter --target "$process" --all -- env -i PATH=/usr/sbin:/usr/bin HOME=/root "${@:2}"
}

eventually() { # WHAT COMMAND...
  local what=$1 output tries
  shift
  for tries in $(seq 300); do
    if output=$("$@" 2>&1); then
      say "ok: $what"
      return
    fi
    sleep 0.2
  done
  tell_hosts
  fail "$what"$'\n'"$* said at last: $output"
}
tell_hosts() {
  local number
  for number in 1 2 3; do
    printf -- '---- host %s\n' "$number"
    on "$number" systemctl status --no-pager --full --lines=15 etcd 2>&1 | cut -c 1-400 || true
  done
}

status_of() { on "$1" systemctl show --value --property StatusText etcd; }
says() { # NUMBER PATTERN
  local status
  status=$(status_of "$1")
  [[ $status == $2 ]] || { echo "host $1 says: $status"; return 1; }
}
holds() { [[ $(at "$1" get --print-value-only "$2") == "$3" ]]; }
leading() {
  local number
  for number in "$@"; do
    if says "$number" 'serving as leader*' >/dev/null; then echo "$number"; return; fi
  done
  return 1
}
three_voters() {
  local members
  members=$(at 1 member list) && [[ $(grep -c 'started.*false$' <<<"$members") == 3 ]] || { echo "$members"; return 1; }
}

# The manual's blocks for db1, db2 and db3, in their order; TOKEN is what the block before has printed.
form_cluster() {
  local block number printed=""
  for block in "$blocks"/cluster/*; do
    number=${block##*db}
    sed "s|TOKEN|$printed|" "$block" >"$(host_root "$number")/guest/${block##*/}"
    printed=$(on "$number" bash /guest/play.sh "/guest/${block##*/}") || { tell_hosts; fail "docs/clusters.md on db$number"; }
    printed=${printed%%$'\n'*}
    say "ok: on db$number: $(head -n 1 "$block" | cut -c 1-60)"
  done
  eventually "all three are voters" three_voters
  refused "nobody is served without a certificate" ip netns exec "$wire" env -i "$programs/etcdctl" \
    --command-timeout=2s --endpoints "https://$(address 2):2379" --cacert "$(host_root 1)/etc/etcd/pki/ca.crt" get foo
}

pull_wire() {
  local cut others=() number
  cut=$(leading 1 2 3) || fail "no host says that it leads"
  for number in 1 2 3; do [[ $number == "$cut" ]] || others+=("$number"); done
  check "each host knows the leader" says "${others[0]}" "serving, led by db$cut (*) in term *; revision *; 3 members;*"
  check "a put before the cut" at "${others[0]}" put cut before
  ip -n "$wire" link set "host$cut" down
  eventually "the two that are left have a leader" leading "${others[@]}"
  eventually "they take writes" at "${others[0]}" put cut after
  eventually "the one that is cut off waits for the others" \
    says "$cut" "waiting for quorum: 1 of 3 members reachable, 2 needed; reads that may be old are served; *"
  check "its service stays active" on "$cut" systemctl is-active etcd
  ip -n "$wire" link set "host$cut" up
  eventually "it follows again" says "$cut" "serving, led by *; 3 members;*"
  eventually "it has what it missed" holds "$cut" cut after
  for number in 1 2 3; do check "a put through db$number" at "$number" put "through$number" yes; done
}

# The manual's way out, on the one host that is left.
lose_quorum() {
  local number
  for number in 1 2; do end_host "$number"; done
  eventually "db3 has no quorum" says 3 "waiting for quorum: 1 of 3 members reachable*"
  check "db3 makes a new cluster, as the manual says" on 3 bash /guest/play.sh /guest/blocks/lost-quorum
  check "it is the only member" test "$(at 3 member list | cut -d, -f3)" = " db3"
  check "it has its data" holds 3 cut after
  check "it takes writes" at 3 put alone yes
  check "its data is the service's" test -z "$(on 3 find /var/lib/etcd -not -user etcd)"
  refused "the next start would not do it again" on 3 grep -q FORCE_NEW /etc/etcd/etcd.conf
  end_host 3
}

end_host() { # NUMBER
  check "db$1 stops cleanly" stops_cleanly "$1"
  on "$1" systemctl --no-block poweroff
  wait "${booted[$1]}" || fail "db$1 does not power off"
  unset "booted[$1]"
}
stops_cleanly() { # NUMBER
  on "$1" systemctl stop etcd && [[ $(on "$1" systemctl show --value --property Result etcd) == success ]]
}

# README's commands; the key comes by another way, as ever.
apt_from_web() { # ROOT
  install -D -m 644 "$first/etcd.asc" "$1/srv/etcd/apt/etcd.asc"
  sed "s|file:/srv/etcd|$at/first|" "$blocks/apt-install" >"$1/install"
  grep -q "] $at/first/apt stable main" "$1/install" &&
    chroot "$1" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive bash -e /install
}

serve_from_three_hosts() {
  local number
  trap clean_hosts EXIT
  mkdir "$work/hosts"
  cp -a "$base" "$work/hosts/installed"
  check "apt installs from a web server, for three hosts" apt_from_web "$work/hosts/installed"
  copy_guest_scripts "$work/hosts/installed"
  lay_wire
  for number in 1 2 3; do start_host "$number"; done
  for number in 1 2 3; do eventually "db$number is up" on "$number" systemctl is-active multi-user.target; done
  form_cluster
  pull_wire
  lose_quorum
}

# Also after a failure in the middle of it.
clean_hosts() {
  local number space
  for number in "${!booted[@]}"; do end_container "${booted[$number]}"; done
  for space in "$wire" "$wire"-{1,2,3}; do
    if [[ -e /run/netns/$space ]]; then ip netns delete "$space"; fi
    remove_groups "$space"
  done
  rm -rf --one-file-system "$work/hosts"
}
