# Three hosts with CentOS 7's etcd, TLS by its old variables, a writer, and a client that watches a key of API
# version 2. They refuse a plain update, move in by the manual's blocks, and back.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

network=atomic.io/network/config

v2_at() { # NUMBER PATH OPTION-OF-CURL...
  local files=$work/hosts/client
  ip netns exec "$wire" curl --silent --noproxy '*' --max-time 5 --cacert "$files/ca.crt" --cert "$files/writer.crt" \
    --key "$files/writer.key" "https://${addresses[$1]}:2379/v2/keys/$2" "${@:3}"
}

# As flannel does: it reads the key, watches from that index on, and begins anew elsewhere after any error.
watch_network() {
  local turn=0 response index
  while [[ ! -e $work/hosts/stop ]]; do
    turn=$((turn % 3 + 1))
    response=$(v2_at "$turn" "$network?quorum=true" --include) || { sleep 0.3 && continue; }
    echo "${response//[$'\r\n']/ }" >>"$work/hosts/read"
    index=$(sed -n 's/^x-etcd-index: \([0-9]*\).*/\1/Ip' <<<"$response")
    v2_at "$turn" "$network?wait=true&waitIndex=$((index + 1))" >>"$work/hosts/watched" || true
  done
}
watcher_gets() { # NUMBER VALUE
  v2_at "$1" "$network" --fail --request PUT --data "value=$2" && grep -qF "\"value\":\"$2\"" "$work/hosts/watched"
}
v2_nodes() { v2_at "$1" '?recursive=true&sorted=true&quorum=true' --fail | sed 's/"ttl":[0-9]*,//g'; }
has_v2_nodes() { diff "$work/hosts/nodes" <(v2_nodes "$1"); }

make_old_certificates() { # FOLDER
  local new=(openssl req -x509 -newkey rsa:2048 -nodes -days 2)
  mkdir -p "$1"
  "${new[@]}" -subj /CN=ca -keyout "$1/ca.key" -out "$1/ca.crt" &&
    "${new[@]}" -subj /CN=etcd -CA "$1/ca.crt" -CAkey "$1/ca.key" -keyout "$1/writer.key" -out "$1/writer.crt" \
      -addext basicConstraints=CA:false -addext subjectAltName=IP:10.0.0.5,IP:10.0.0.6,IP:10.0.0.7
}

new_centos_host() { # NUMBER
  local root
  new_host "$1"
  root=$(host_root "$1")
  mkdir -p "$root/etc/yum.repos.d"
  cp -al "$first" "$root/srv/etcd"
  cp -al "$work/../stand-ins/RPMS" "$root/srv/theirs"
  cp -al "$programs/etcd" "$root/root/etcd"
  printf '[base]\nname=base\nbaseurl=file:///srv/theirs\ngpgcheck=0\n' >"$root/etc/yum.repos.d/base.repo"
  power_on "$1"
  run_on "$1" 'yum --quiet install etcd'
  cp -r "$work/hosts/client" "$root/etc/etcd/ssl"
  printf 'ETCD_%s\n' "NAME=m$1" {LISTEN,ADVERTISE}"_CLIENT_URLS=https://${addresses[$1]}:2379" \
    {LISTEN,INITIAL_ADVERTISE}"_PEER_URLS=https://${addresses[$1]}:2380" \
    INITIAL_CLUSTER=m1=https://10.0.0.5:2380,m2=https://10.0.0.6:2380,m3=https://10.0.0.7:2380 \
    {,PEER_}{CA_FILE=/etc/etcd/ssl/ca.crt,CERT_FILE=/etc/etcd/ssl/writer.crt,KEY_FILE=/etc/etcd/ssl/writer.key} \
    DEBUG=false LOG_OUTPUT=default >>"$root/etc/etcd/etcd.conf"
  run_on "$1" 'chown -R etcd: /etc/etcd/ssl; systemctl daemon-reload; systemctl start --no-block etcd'
  cp "$blocks/repository" "$root/etc/yum.repos.d/etcd.repo"
}

nothing_is_lost() { # VERSION-THAT-RUNS
  local number
  is_whole 1 2 3
  for number in 1 2 3; do
    check "host $number runs etcd $1" grep -F ", $1" <(at "$number" endpoint status)
    eventually "host $number has every node of API version 2" has_v2_nodes "$number"
    refused "host $number serves no client without a certificate" ip netns exec "$wire" \
      curl --noproxy '*' --cacert "$work/hosts/client/ca.crt" "https://${addresses[$number]}:2379/version"
  done
  check "the members are the same" diff "$work/hosts/members" <(at 1 member list)
  eventually "the watcher gets an event from etcd $1" watcher_gets 2 "from-$1"
  v2_nodes 2 >"$work/hosts/nodes"
}

installation_of() { # NUMBER
  on "$1" sh -c 'rpm --query etcd && systemctl show --property MainPID etcd && systemctl cat etcd &&
    cksum /usr/bin/etcd /etc/etcd/etcd.conf'
}
refuses_plain_update() { # NUMBER
  local before
  before=$(installation_of "$1")
  refused "the etcd of host $1 has no section .gopclntab" grep -F .gopclntab "$(host_root "$1")/usr/bin/etcd"
  check "host $1 refuses a plain update" fails_with 'REPLACE_GO_ETCD=yes yum update etcd' on "$1" /usr/local/bin/yum update
  check "host $1 has the same package, process, unit and settings" diff <(echo "$before") <(installation_of "$1")
}

move_three_hosts() {
  local number
  fetched "$centos_etcd" || { skipped "three hosts of etcd 3.3.11, which micromamba fetches" && return; }
  # The part hosts may run meanwhile.
  work=$work/go wire=$wire-go
  trap 'clean_hosts; kill "${watcher:-}" 2>/dev/null || true; wait' EXIT
  check "certificates are made" make_old_certificates "$work/hosts/client"
  cp -a "$base" "$work/hosts/installed"
  copy_guest_scripts "$work/hosts/installed"
  lay_wire
  for number in 1 2 3; do new_centos_host "$number"; done
  eventually "the Go etcd serves" at 1 put first day
  check "a subnet is leased" v2_at 1 atomic.io/network/subnets/a --fail --request PUT --data 'value=1&ttl=86400'
  check "the network is set" v2_at 1 "$network" --fail --request PUT --data value=first
  write_to 1 2 3
  start_writer
  watch_network &
  watcher=$!
  is_whole 1 2 3
  at 1 member list >"$work/hosts/members"
  v2_nodes 2 >"$work/hosts/nodes"

  for number in 1 2 3; do refuses_plain_update "$number"; done
  nothing_is_lost 3.3

  for number in 1 2 3; do
    # The manual shows Debian's data directory.
    uncompared play_on "$number" "$blocks/preflight"
    play_on "$number" "$blocks/yum-replace"
    [[ $number == 1 ]] || continue
    eventually "the first host waits" says 1 '*must run etcd in Rust*'
    eventually "the watcher gets an event meanwhile" watcher_gets 2 meanwhile
    v2_nodes 2 >"$work/hosts/nodes"
  done
  nothing_is_lost 3.7

  for number in 1 2 3; do run_on "$number" 'systemctl stop etcd'; done
  for number in 1 2 3; do
    run_on "$number" 'etcdutl revert --data-dir /var/lib/etcd/default.etcd'
    play_on "$number" "$blocks/yum-back"
  done
  nothing_is_lost 3.3.11
  stop_writer
  wait "$watcher"
  watcher=""
  for number in 1 2 3; do check "host $number has every acknowledged write" has_every_write "$number"; done
  refused "the watcher has never found its key missing" grep -E '^HTTP/[0-9.]+ 404' "$work/hosts/read"
}
