# The worst days of a packaged cluster with users, from the blocks of the runbooks and the recovery reference.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

# A block is played without a terminal, so the confirmation is a flag.
recover_on() { # NUMBER BLOCK [TIME]
  sed -e '/^etcd recover/s/$/ --yes/' -e "s/10m ago/${3:-}/" "$blocks/$2" >"$work/hosts/$2"
  play_on "$1" "$work/hosts/$2"
  check "host $1 is the only member" has_voters "$1" 1
  check "it has every write" has_every_write "$1"
  check "its data is the service's" test -z "$(on "$1" find /var/lib/etcd -not -user etcd)"
  refused "no setting is left" on "$1" grep -Ei '^[^#]*(force.new|standby)' /etc/etcd/etcd.conf /etc/etcd/etcd.conf.yml
}
revision_at() { at "$1" get first --write-out=fields | sed -n 's/^"Revision" : //p'; }
serves_nothing() { # NUMBER
  eventually "host $1 names the command" has_logged "$1" 'has replaced the cluster'
  refused "it serves no old data" at "$1" --command-timeout=1s get first --consistency=s
}
switch_on() { # NUMBER...
  local number
  for number in "$@"; do ip -n "$wire" link set "host$number" up; done
  power_on "$@"
}
rejoin_on() { # NUMBER...
  local number
  for number in "$@"; do play_on "$number" "$blocks/rejoin"; done
}
join_new_host() { # NUMBER ISSUING-NUMBER
  new_host "$1"
  power_on "$1"
  run_on "$2" "etcd cert token create --role member --name db$1 --can-issue"
  run_on "$1" 'etcd cert join TOKEN --now'
}
is_whole_again() {
  local number
  eventually "three voters" has_voters 1 3
  for number in 1 2 3; do eventually "host $number has every write" has_every_write "$number"; done
  eventually "the hashes are equal" hashes_are_equal 1
}

go_back_before_mistake() {
  local moment seen
  archive_goes_on 3
  moment=$(date -u +%FT%T.%3NZ)
  check "somebody deletes keys" at 1 del --prefix w/
  archive_goes_on 3
  seen=$(revision_at 1)
  check "a cluster that serves is not recovered unforced" fails_with 'a quorum still serves' on 3 etcd recover --yes
  recover_on 3 recover-archive "$moment"
  check "the revision has moved ahead" test "$(revision_at 3)" -ge $((seen + 1000000000))
  serves_nothing 1
  serves_nothing 2
  rejoin_on 1 2
  is_whole_again
  archive_goes_on 3
}

lose_two_machines() {
  local number
  run_on 2 'systemctl start etcd-backup'
  for number in 1 2 3; do destroy "$number"; done
  switch_on 2
  eventually "doctor names the command beside the rebooted survivor" fails_with 'etcd recover' on 2 etcdctl doctor
  recover_on 2 recover-store
  eventually "doctor asks for a backup of the recovered data" fails_with 'since it was recovered or restored' on 2 etcdctl doctor
  run_on 2 'echo BACKUP_KEEP=0 >/etc/etcd/backup.conf; systemctl start etcd-backup || rm /etc/etcd/backup.conf'
  eventually "it reports a backup that has failed" fails_with 'etcd-backup.service has failed' on 2 etcdctl doctor
  check "the command, repeated, changes nothing" on 2 sh -c 'etcd recover | grep "already the only member"'
  join_new_host 1 2
  switch_on 3
  serves_nothing 3
  run_on 3 'systemctl stop etcd-archive; echo BACKUP_KEEP=0 >/etc/etcd/backup.conf'
  run_on 3 'systemctl start --job-mode=ignore-dependencies etcd-backup || rm /etc/etcd/backup.conf'
  rejoin_on 3
  refused "its backup does not stay failed" on 3 systemctl is-failed etcd-backup
  eventually "its archive runs again" on 3 systemctl is-active etcd-archive
  is_whole_again
}

shows_standby() { [[ $(on "$1" etcdctl doctor) == "1 machine may fail"*"The standby dr1 is up to date"* ]]; }
lose_first_site() {
  local number
  new_host 4
  power_on 4
  play_on 1 "$blocks/token-for-standby"
  run_on 4 'etcd cert join TOKEN --now'
  for number in 1 4; do eventually "doctor on host $number shows the standby's lag" shows_standby "$number"; done
  for number in 1 2 3; do destroy "$number"; done
  recover_on 4 recover-store
  check "the second site takes writes" at 4 put site second
  switch_on 1 2 3
  for number in 1 2 3; do
    serves_nothing "$number"
    refused "it has not served since its boot" has_logged "$number" 'ready to serve'
  done
  rejoin_on 1 2 3
  play_on 1 "$blocks/token-for-standby"
  play_on 4 "$blocks/rejoin-by-token"
  eventually "the second site is a standby again" shows_standby 1
  check "the first site has its write" holds 1 site second
}

new_host_with() { # NUMBER FILE...
  new_host "$1"
  (cd "$work/hosts/safe" && cp "${@:2}" "$(host_root "$1")/root/")
  power_on "$1"
}

recover_in_steps() {
  new_host_with 2 backup.db root.key client-ca.crt client.crl
  run_on 2 "$(head -n 1 "$blocks/recover-in-steps")"
  refused "a machine that has only the CAs does not start empty" on 2 systemctl start etcd
  eventually "doctor names the command" fails_with 'etcd recover BACKUP' on 2 etcdctl doctor
  sed -e 1d -e "s/${addresses[1]}/${addresses[2]}/" "$blocks/recover-in-steps" >"$blocks/recover-later-steps"
  recover_on 2 recover-later-steps
  destroy 2
}

has_backups() { [[ $(find "$(host_root "$1")/var/lib/etcd/backups" -name 'etcd-*.db' | wc -l) -ge $2 ]]; } # NUMBER COUNT
recover_after_early_start() {
  new_host_with 3 backup.db root.key
  run_on 3 'systemctl start etcd'
  eventually "the empty service serves" on 3 etcdctl get first
  sed "s/${addresses[1]}/${addresses[3]}/" "$blocks/recover-all" >"$blocks/recover-on-third"
  eventually "it saves a backup of its empty store" has_backups 3 1
  recover_on 3 recover-on-third
  eventually "the recovered data is saved too" has_backups 3 2
  destroy 3
}

lose_all_machines() {
  local number saved
  run_on 2 'systemctl start etcd-backup.service'
  saved=("$(host_root 2)"/var/lib/etcd/backups/etcd-*.db)
  cp "${saved[-1]}" "$work/hosts/safe/backup.db"
  cp "$(host_root 2)"/etc/etcd/pki/{client-ca.crt,client.crl} "$work/hosts/safe/"
  for number in 1 2 3 4; do destroy "$number"; done
  recover_in_steps
  recover_after_early_start
  new_host_with 1 backup.db root.key
  check "a new machine asks for the root key" fails_with 'add --root-key' on 1 etcd recover /root/backup.db --yes
  check "the manual has one command" test "$(wc -l <"$blocks/recover-all")" = 1
  recover_on 1 recover-all
  check "root administers there" on 1 etcdctl user list
  run_on 1 'systemctl start etcd-backup.service'
  join_new_host 2 1
  join_new_host 3 1
  power_off 1 2 3
  power_on 1 2 3
  is_whole_again
  check "the backup has the second site's write" holds 3 site second
}

# It runs beside the part hosts, on machines and a wire of its own.
survive_disasters() {
  work=$work/disasters
  wire=$wire-b
  # shellcheck disable=SC2034 # life.sh reads it
  ttl=90d
  mkdir "$work"
  prepare_hosts
  one_node_with_data
  five_commands
  users_on
  ends_well 1 2 3
  mkdir "$work/hosts/safe"
  mv "$(host_root 1)/root/root.key" "$work/hosts/safe/"
  go_back_before_mistake
  lose_two_machines
  lose_first_site
  lose_all_machines
}
