# The years of a packaged cluster, from the manual's own blocks, with certificates of 90 s and a writer throughout.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

ttl=90s
writer=""

# Puts numbered keys through the members in turn, and notes those that were acknowledged.
write_keys() {
  local count=0 all
  while [[ ! -e $work/hosts/stop ]]; do
    count=$((count + 1))
    read -ra all <"$work/hosts/endpoints" || continue
    if client --command-timeout=2s --endpoints "https://${all[count % ${#all[@]}]}:2379" put "w/$count" "$count" >/dev/null 2>&1; then
      echo "w/$count" >>"$work/hosts/acknowledged"
    fi
    sleep 0.3
  done
}
write_to() { # NUMBER...
  local number all=()
  for number in "$@"; do all+=("${addresses[$number]}"); done
  echo "${all[*]}" >"$work/hosts/endpoints"
}
start_writer() {
  rm -f "$work/hosts/stop"
  : >"$work/hosts/acknowledged"
  write_keys &
  writer=$!
}
stop_writer() {
  [[ -n $writer ]] || return 0
  touch "$work/hosts/stop"
  wait "$writer" || true
  writer=""
}
has_written_since() { [[ $(wc -l <"$work/hosts/acknowledged") -gt $1 ]]; }
has_every_write() { # NUMBER
  local wanted found
  wanted=$(sort "$work/hosts/acknowledged") && found=$(at "$1" get --prefix --keys-only w/ | sort) &&
    diff /dev/null <(comm -23 <(echo "$wanted") <(echo "$found")) && holds "$1" first day
}
holds() { [[ $(at "$1" get --print-value-only "$2") == "$3" ]]; }

has_voters() { # NUMBER COUNT
  local members
  members=$(at "$1" member list) || return
  [[ $(grep -c ', started,.*false$' <<<"$members") == "$2" && $(wc -l <<<"$members") == "$2" ]] || { echo "$members"; return 1; }
}
# These hosts are the whole cluster, and serve the writer.
is_whole() { # NUMBER...
  local number
  write_to "$@"
  eventually "$# voters" has_voters "$1" $#
  for number in "$@"; do eventually "host $number has every acknowledged write" has_every_write "$number"; done
  eventually "the writer goes on" has_written_since "$(wc -l <"$work/hosts/acknowledged")"
}
hashes_are_equal() { # NUMBER
  local hashes
  hashes=$(at "$1" endpoint hashkv --cluster) || return
  [[ $(wc -l <<<"$hashes") == 3 && $(cut -d, -f2 <<<"$hashes" | sort -u | wc -l) == 1 ]] || { echo "$hashes"; return 1; }
}
ends_well() { # NUMBER...
  local number
  is_whole "$@"
  stop_writer
  for number in "$@"; do check "host $number has all $(wc -l <"$work/hosts/acknowledged") writes" has_every_write "$number"; done
  eventually "the hashes are equal" hashes_are_equal "$1"
}

# A default installation that has been in use, and two that have not been started.
one_node_with_data() {
  local number
  for number in 1 2 3; do new_host "$number"; done
  power_on 1 2 3
  play_on 1 "$blocks/start"
  run_on 1 'etcdctl put first day; etcd cert issue client writer --out /root/writer'
  rm -rf "$work/hosts/client"
  cp -r "$(host_root 1)/root/writer" "$work/hosts/client"
  run_on 1 "etcd cert renew --force --ttl $ttl"
  write_to 1
  start_writer
}

five_commands() {
  local block process
  check "the manual has five commands" test "$(cat "$blocks"/cluster/* | wc -l)" = 5
  check "a node on localhost makes no token for a member" \
    fails_with 'etcd init --address' on 1 etcd cert token create --role member --name db2
  for block in "$blocks"/cluster/*; do play_on "${block##*db}" "$block"; done
  check "the last command returns with three voters" has_voters 1 3
  is_whole 1 2 3
  process=$(on 1 systemctl show --property MainPID etcd)
  run_on 1 "$(grep -h 'etcd init' "$blocks"/cluster/*)"
  check "the first command, repeated, restarts nothing" test "$(on 1 systemctl show --property MainPID etcd)" = "$process"
  run_on 1 'mv /etc/etcd/pki-issuer/ca/root.key /root/'
  check "the root's key was not passed on" test -z "$(on 3 find /etc/etcd -name root.key)"
  refused "nobody is served without a certificate" ip netns exec "$wire" env -i "$programs/etcdctl" \
    --command-timeout=2s --endpoints "https://${addresses[2]}:2379" --cacert "$work/hosts/client/ca.crt" get foo
}

leading() { # NUMBER...
  local number
  for number in "$@"; do
    if says "$number" 'serving as leader*' >/dev/null; then echo "$number"; return; fi
  done
  return 1
}
pull_wire() {
  local cut others=() number
  cut=$(leading 1 2 3) || fail "no host says that it leads"
  for number in 1 2 3; do [[ $number == "$cut" ]] || others+=("$number"); done
  check "each host knows the leader" says "${others[0]}" "serving, led by db$cut (*) in term *; revision *; 3 members;*"
  ip -n "$wire" link set "host$cut" down
  eventually "the two that are left have a leader" leading "${others[@]}"
  eventually "they take writes" at "${others[0]}" put cut after
  eventually "the one that is cut off waits for the others" \
    says "$cut" "waiting for quorum: 1 of 3 members reachable, 2 needed; only serializable reads are served, which may be stale; *"
  check "its service stays active" on "$cut" systemctl is-active etcd
  ip -n "$wire" link set "host$cut" up
  eventually "it follows again" says "$cut" "serving, led by *; 3 members;*"
  eventually "it has what it missed" holds "$cut" cut after
}

users_on() {
  local user
  for user in writer operator; do run_on 2 "etcdctl user add $user --no-password; etcdctl user grant-role $user root"; done
  play_on 2 "$blocks/users"
  run_on 3 'systemctl enable --now etcd-archive'
}

# The hosts have no sudo, so root makes the token beforehand.
as_operator() { on 3 runuser -u operator -- env HOME=/home/operator USER=operator "$@"; }
administer_without_root() {
  run_on 3 'useradd --create-home --no-user-group operator'
  check "a user without a certificate is told the command" fails_with 'etcd join' as_operator etcdctl --command-timeout=1s get first
  run_on 3 "USER=operator; $(sed 's/.*(sudo \(.*\))"$/\1/' "$blocks/not-root")"
  check "a user joins with one command" save_output "$work/hosts/joined" \
    as_operator sh -c "$(sed "s|\"\$(sudo .*|$token|" "$blocks/not-root")"
  keep_transcript "$transcripts" "$blocks/not-root" <"$work/hosts/joined"
  check "and needs no flags" as_operator etcdctl member list
  check "rejoin asks for root" fails_with 'as root' as_operator etcd rejoin
}

reboot_all() {
  power_off "$@"
  power_on "$@"
  is_whole "$@"
}

certificates_of() { cksum "$(host_root "$1")"/etc/etcd/pki/{server,peer,clients/admin}.crt; }
has_renewed() { # NUMBER CERTIFICATES-BEFORE
  ! certificates_of "$1" | grep -F -- "$2"
}
renewals() { # NUMBER...
  local number before=()
  for number in "$@"; do before[number]=$(certificates_of "$number"); done
  for number in "$@"; do
    eventually "host $number has renewed its three certificates" has_renewed "$number" "${before[number]}"
    eventually "its status is ok" on "$number" etcd cert status --output json
    check "root administers there" on "$number" etcdctl user list
    check "the backup timer works there" on "$number" systemctl start etcd-backup.service
  done
}

is_archived() { # NUMBER REVISION
  on "$1" sh -c "rm -rf /root/restored; etcdctl archive restore --archive /var/lib/etcd-archive --to-revision $2 --data-dir /root/restored"
}
archive_goes_on() { # NUMBER
  local revision
  revision=$(at "$1" put archived yes --write-out=fields | sed -n 's/^"Revision" : //p')
  eventually "the archive of host $1 has revision $revision" is_archived "$1" "$revision"
}

has_logged() { on "$1" sh -c "journalctl --boot --unit=etcd --output=cat | grep -F -- '$2'"; }
wipe_disk() { # NUMBER OTHER-NUMBERS...
  run_on "$1" 'systemctl stop etcd; find /var/lib/etcd -mindepth 1 -delete'
  refused "host $1 does not start without its data" on "$1" systemctl start etcd
  eventually "it names the command" has_logged "$1" 'etcd rejoin'
  play_on "$1" "$blocks/rejoin"
  is_whole "$@"
}

has_no_critical_finding() { # NUMBER
  local report code=0
  report=$(on "$1" etcdctl doctor) || code=$?
  [[ $code != 2 && $report == "1 machine may fail"* ]] || { echo "$report"; return 1; }
}
# On a machine without a member. Patroni's stand-in reads its key at each reload.
serve_application() { # NUMBER ISSUING-NUMBER
  cat >"$(host_root "$1")/etc/systemd/system/patroni.service" <<'UNIT'
[Service]
User=postgres
ExecStart=/bin/sleep infinity
ExecReload=/bin/cp /etc/patroni/etcd/clients/patroni.key /home/postgres/loaded.key
UNIT
  run_on "$1" 'useradd --create-home postgres; systemctl daemon-reload; systemctl start patroni'
  run_on "$2" 'etcdctl user add patroni --no-password; etcdctl user grant-role patroni root'
  play_on "$2" "$blocks/token-for-patroni"
  play_on "$1" "$blocks/patroni"
  check "the application's timer runs, also after a reboot" \
    on "$1" sh -c 'systemctl is-active etcd-applications.timer && systemctl is-enabled etcd-applications.timer'
  refused "the daemon's user cannot read its key" on "$1" runuser -u etcd -- cat /etc/patroni/etcd/clients/patroni.key
  eventually "doctor finds the cluster from there, and nothing critical" has_no_critical_finding "$1"
  run_on "$1" 'etcd cert renew --force --pki-dir /etc/patroni/etcd; systemctl start etcd-applications.service'
  check "the unit has reloaded it with the new key" on "$1" cmp /etc/patroni/etcd/clients/patroni.key /home/postgres/loaded.key
  run_on "$1" 'chown root /etc/patroni/etcd /etc/etcd/pki'
  refused "an unreadable directory fails the unit" on "$1" systemctl start etcd-applications.service
  refused "and that of the daemon's user" on "$1" systemctl start etcd-renew.service
  run_on "$1" 'chown etcd /etc/etcd/pki; rm /etc/etcd/applications/patroni.json; systemctl reset-failed'
}

lose_first_machine() {
  local block number
  new_host 4
  power_on 4
  serve_application 4 2
  run_on 3 'etcd cert names add etcd.example.org'
  play_on 2 "$blocks/token-for-db1"
  check "a member that responds is not replaced" fails_with respond on 4 etcd rejoin "$token"
  destroy 1
  eventually "the status line names the lost issuer" says 2 "serving*issuer not reachable: 10.0.0.5:2382*"
  check "so does etcd cert status" fails_with https://10.0.0.5:2382 on 3 etcd cert status
  check "its name covers its certificates" on 3 sh -c 'etcd cert revoke db1 | grep "member certificate for .host1"'
  for block in 3:token-for-db1 4:rejoin-by-token; do play_on "${block%:*}" "$blocks/${block#*:}"; done
  is_whole 2 3 4
  eventually "the lost issuer is forgotten, and the new one known" knows_issuers 2 6 7 8
  for number in 2 3 4; do
    eventually "host $number has the load balancer's name" \
      on "$number" etcd cert verify https://localhost:2379 --server-name etcd.example.org
  done
}
knows_issuers() { # NUMBER LAST-PART-OF-ADDRESS...
  diff <(printf '10.0.0.%s:2382\n' "${@:2}") <(grep -o '10[0-9.]*:2382' "$(host_root "$1")/etc/etcd/pki/issuer.json" | sort)
}

new_address() { # NUMBER OTHER-NUMBERS...
  run_on "$1" 'echo "quota-backend-bytes: 3000000000" >>/etc/etcd/etcd.conf.yml'
  power_off "$1"
  set_address "$1" 10.0.0.9
  power_on "$1"
  eventually "a member with a new address names the command" has_logged "$1" 'etcd rejoin'
  play_on "$1" "$blocks/rejoin"
  check "the operator's setting stays" on "$1" sh -c 'etcd config show | grep "^quota-backend-bytes  *3000000000"'
  is_whole "$@"
}

has_expired() { fails_with expired "$programs/etcd" cert status "$(host_root "$1")/etc/etcd/pki/peer.crt"; }
off_past_expiry() { # NUMBER...
  local number
  power_off "$@"
  for number in "$@"; do eventually "the certificate of host $number has expired" has_expired "$number"; done
  power_on "$@"
}

# The manual's way out on the one host that is left, and a former member that comes back.
lose_quorum() { # LEFT FORMER OTHER
  power_off "$2" "$3"
  eventually "host $1 has no quorum" says "$1" "waiting for quorum: 1 of 3 members reachable*"
  play_on "$1" "$blocks/lost-quorum"
  check "it is the only member" has_voters "$1" 1
  check "it has its data" has_every_write "$1"
  check "its data is the service's" test -z "$(on "$1" find /var/lib/etcd -not -user etcd)"
  refused "the next start would not do it again" on "$1" grep -q FORCE_NEW /etc/etcd/etcd.conf
  power_on "$2"
  run_on "$1" "etcd cert token create --role member --name db$2"
  run_on "$2" 'etcd cert join TOKEN --now'
  check "the former member votes again" has_voters "$1" 2
  check "with all data" has_every_write "$2"
}

has_retired() { # NUMBER
  refused "its services are stopped" on "$1" systemctl is-active etcd etcd-issuer etcd-renew.timer
  refused "and stay so after a reboot" on "$1" systemctl is-enabled etcd
  check "its keys are deleted" on "$1" test ! -e /etc/etcd/pki/peer.key -a ! -e /etc/etcd/pki-issuer/ca
  check "its data is kept" test -n "$(on "$1" find /var/lib/etcd -name '*.wal' -not -path '*/set-aside/*')"
}
leave() { # LEAVING STAYING
  run_on "$1" "etcd cert leave db$1"
  check "the member that has left is removed" has_voters "$2" 1
  has_retired "$1"
  check "the other one has all data" has_every_write "$2"
  power_off "$1" "$2"
}

# Members that joined without the right to issue, by the commands that scripts for earlier releases have.
live_with_one_issuer() {
  local number
  one_node_with_data
  run_on 1 'etcd cert init --name db1 --config-out /etc/etcd/etcd.conf.yml \
    --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls https://10.0.0.5:2379 \
    --listen-peer-urls https://10.0.0.5:2380 --initial-advertise-peer-urls https://10.0.0.5:2380
    systemctl restart etcd
    etcd cert serve --endpoints https://10.0.0.5:2379'
  for number in 2 3; do
    run_on 1 "etcd cert token create --role member --name db$number --issuer https://10.0.0.5:2382"
    run_on "$number" 'etcd cert join TOKEN; systemctl enable --now etcd'
    refused "host $number has no CA key" on "$number" test -e /etc/etcd/pki-issuer/ca
  done
  is_whole 1 2 3
  cp "$(host_root 1)/etc/etcd/pki-issuer/ca/root.key" "$(host_root 2)/root/"
  reboot_all 1 2 3
  renewals 1 2 3
  off_past_expiry 1 2 3
  for number in 2 3; do
    eventually "host $number says why it has no quorum" says "$number" "*HAS EXPIRED*etcd rejoin*"
    check "cert renew fails there" fails_with 'has expired' on "$number" etcd cert renew
    check "rejoin asks for a token" fails_with "--name db$number" on "$number" etcd rejoin
    run_on 1 "etcd cert token create --role member --name db$number"
    play_on "$number" "$blocks/rejoin-by-token"
  done
  is_whole 1 2 3
  destroy 1
  eventually "the others say that no issuer is left" says 3 "*NO ISSUER IS REACHABLE*"
  play_on 2 "$blocks/recover"
  renewals 2 3
  new_host 4
  power_on 4
  play_on 2 "$blocks/token-for-db1"
  play_on 4 "$blocks/rejoin-by-token"
  ends_well 2 3 4
  power_off 2 3 4
}

live_on_three_hosts() {
  prepare_hosts
  echo "ISSUER_OPTIONS=\"--ttl $ttl\"" >"$work/hosts/installed/etc/etcd/issuer.conf"
  one_node_with_data
  five_commands
  pull_wire
  users_on
  administer_without_root
  revoke_behind_proxies 1 2
  reboot_all 1 2 3
  wipe_disk 1 2 3
  renewals 1 2 3
  if [[ ${LIFE:-} == whole ]]; then
    wipe_disk 2 1 3
    wipe_disk 3 1 2
  fi
  lose_first_machine
  archive_goes_on 3
  if [[ ${LIFE:-} == whole ]]; then
    renewals 2 3 4
    new_address 4 2 3
    off_past_expiry 2 3 4
    is_whole 2 3 4
    archive_goes_on 3
  fi
  ends_well 2 3 4
  lose_quorum 3 2 4
  leave 2 3
  if [[ ${LIFE:-} == whole ]]; then live_with_one_issuer; fi
}
