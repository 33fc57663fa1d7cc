# Three machines set themselves up with the two commands of docs/deploy/unattended.md.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

# On a workstation without a network. It sets `prepared` to the folder with the tokens.
prepare_cluster() {
  local printed
  mkdir "$work/hosts/workstation"
  printed=$(unshare --net env -i --chdir="$work/hosts/workstation" PATH="$programs:/usr/bin" bash -e "$blocks/prepare" 2>&1) ||
    fail "the workstation cannot prepare the cluster: $printed"
  keep_transcript "$transcripts" "$blocks/prepare" <<<"$printed"
  prepared=$(dirname "$work"/hosts/workstation/*/db1.token)
  rm "$prepared/root.key"
}

new_host_with_token() { # NUMBER
  new_host "$1"
  install -m 600 "$prepared/db$1.token" "$(host_root "$1")$(grep -oP -- '--token-file \K\S+' "$blocks/join-prepared")"
}
join_on() { on "$1" sh -c "$(cat "$blocks/join-prepared") ${*:2}"; } # NUMBER FLAG...
join_on_all() { # WHETHER-CHANGED
  local number joins=()
  for number in 3 2 1; do
    join_on "$number" >"$work/hosts/joined$number" 2>&1 &
    joins[number]=$!
  done
  for number in 1 2 3; do
    if ! wait "${joins[number]}" || ! grep -q "\"changed\": $1" "$work/hosts/joined$number"; then
      tell_hosts
      fail "the command on host $number: $(tail -n 60 "$work"/hosts/joined?)"
    fi
    keep_transcript "$transcripts" "$blocks/join-prepared" <"$work/hosts/joined$number"
  done
  say "ok: the command succeeds on three hosts at once, and changed is $1"
}

# What a restart, a new certificate or another setting would change.
state_of_hosts() { # NUMBER...
  local number
  for number in "$@"; do
    on "$number" systemctl show --property MainPID etcd
    certificates_of "$number"
    cksum "$(host_root "$number")"/etc/etcd/etcd.conf{,.yml}
  done
}

# A stall on a busy machine counts as a slow commit, which a member remembers until it restarts.
finds_at_most_a_slow_disk() { # NUMBER
  local report code=0
  report=$(on "$1" etcdctl doctor) || code=$?
  echo "$report"
  [[ $code == 0 || ($code == 1 && $(grep -o 'WARNING [a-z-]*' <<<"$report" | sort -u) == "WARNING disk-slow") ]]
}

is_set_up() { # NUMBER
  local unit
  for unit in etcd-issuer.service etcd-renew.timer etcd-backup.timer; do
    eventually "host $1 runs $unit" on "$1" systemctl is-active "$unit"
  done
  check "it starts at the next boot" on "$1" systemctl is-enabled etcd
  check "it has no root key" test -z "$(on "$1" find /etc/etcd -name root.key)"
  eventually "its doctor is content" finds_at_most_a_slow_disk "$1"
  on "$1" journalctl --all >"$work/hosts/journal"
  check "its journal has no token" has_no_token "$work/hosts/journal"
}
has_no_token() { [[ -s $1 ]] && ! grep -E 'etcd[0-9]\.[A-Za-z0-9_-]{20}' "$1"; } # FILE

make_client() { # ISSUING-NUMBER
  run_on "$1" 'etcdctl put first day; etcd cert issue client writer --out /root/writer'
  cp -r "$(host_root "$1")/root/writer" "$work/hosts/client"
}

has_no_member() { # NUMBER
  ! on "$1" systemctl is-active etcd && ! on "$1" systemctl is-enabled etcd && [[ -z $(on "$1" find /var/lib/etcd -type f) ]]
}
reimage_first_host() {
  destroy 1
  new_host_with_token 1
  ip -n "$wire" link set host1 nomaster
  power_on 1
  check "the reimaged first host gives up while the others are silent" fails_with 'no cluster was bootstrapped' join_on 1 --timeout 2s
  check "it has bootstrapped nothing" has_no_member 1
  ip -n "$wire" link set host1 master wire
  check "once they respond, it finds their cluster" fails_with 'the cluster exists already' join_on 1
  check "it has still bootstrapped nothing" has_no_member 1
  play_on 2 "$blocks/token-for-db1"
  play_on 1 "$blocks/rejoin-by-token"
  eventually "it votes again" has_voters 2 3
  eventually "it has the cluster's data" holds 1 first day
}

set_up_unattended() {
  local number before
  work=$work/unattended
  wire=$wire-u
  mkdir "$work"
  prepare_hosts
  prepare_cluster
  for number in 1 2 3; do new_host_with_token "$number"; done
  power_on 1 2 3
  join_on_all true
  for number in 1 2 3; do is_set_up "$number"; done
  make_client 3
  eventually "three members vote, and accept a certificate of the third" has_voters 1 3
  before=$(state_of_hosts 1 2 3)
  join_on_all false
  check "processes, certificates and settings are the same" diff <(echo "$before") <(state_of_hosts 1 2 3)
  reimage_first_host
  change_members
}
