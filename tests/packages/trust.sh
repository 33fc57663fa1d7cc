# What belongs to the cluster: each story acts on one host and checks on the others.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

stories=(revocations retirements successors policy total_loss earlier_steps)

# With commands that 0.15.1 has too. db1 and db3 can issue, and db2 cannot.
form_used_cluster() {
  local number
  one_node_with_data
  run_on 1 'etcd cert init --name db1 --address 10.0.0.5 --now; etcd cert token create --role member --name db2'
  run_on 2 'etcd cert join TOKEN --now'
  run_on 1 'etcd cert token create --role member --name db3 --can-issue'
  run_on 3 'etcd cert join TOKEN --now'
  # shellcheck disable=SC2016 # the host expands it
  run_on 2 'etcdctl role add etcd:join; etcdctl role add etcd:snapshot
    for pair in root=root admin=root writer=root etcd-issuer=etcd:join backup=etcd:snapshot; do
      etcdctl user add ${pair%=*} --no-password; etcdctl user grant-role ${pair%=*} ${pair#*=}
    done
    etcdctl auth enable'
  new_client app 3
  new_client early 1
  run_on 3 'etcd cert revoke early; etcd cert names add etcd.example.org'
  new_client job 1
  cp -r "$(holder_dir job)" "$(holder_dir previous)"
  check "a client renews" renew_holder job

  run_on 1 'etcd cert token create --role client --name backup'
  run_on 2 'etcd cert join TOKEN'
  run_on 3 'etcd cert issue client backup; etcd cert issue client admin --force'
  for number in 2 3; do
    grep '^ETCDCTL_[A-Z]*=[^ ]*$' "$source/docs/operate/users-and-roles.md" >>"$(host_root "$number")/etc/etcd/backup.conf"
    run_on "$number" 'grep backup.key /etc/etcd/backup.conf; systemctl start etcd-backup'
  done
  for number in 1 2 3; do copy_disk "$number" "disk$number"; done
  mv "$(host_root 1)/etc/etcd/pki-issuer/ca/root.key" "$work/hosts/"
  save_backup_of 3
  cp "$(host_root 3)"/etc/etcd/pki/{client-ca.crt,client.crl} "$work/hosts/"
  is_whole 1 2 3
}

# Old and new members take each other's revocations meanwhile.
upgrade_in_turn() {
  local number
  for number in 3 2 1; do
    check "host $number has the earlier release" on "$number" sh -c 'etcd --version | grep -F 0.15.1'
    cp "$deb" "$(host_root "$number")/root/etcd.deb"
    run_on "$number" 'apt-get install -o Dpkg::Options::=--force-confold ./etcd.deb; rm etcd.deb'
    is_whole 1 2 3
    new_client "meanwhile$number" 1
    run_on $((number == 2 ? 1 : 3)) "etcd cert revoke meanwhile$number"
    is_shut_out "meanwhile$number" 1 2 3
  done
}

doctor_is_content() { # NUMBER...
  local number
  for number in "$@"; do eventually "doctor on host $number is content" on "$number" etcdctl doctor; done
}
back_up_on() { # NUMBER...
  local number
  for number in "$@"; do eventually "host $number saves a backup" on "$number" systemctl start etcd-backup; done
}
has_shared_name() { # NUMBER
  eventually "host $1 has the load balancer's name" on "$1" etcd cert verify https://localhost:2379 --server-name etcd.example.org
}

watch_until_deleted() {
  local log=$work/hosts/watch.log
  new_client watcher 1
  (as_holder watcher 2 2379 watch first --rev 1 || true; echo ended) >"$log" 2>&1 &
  eventually "a user watches on host 2" grep -x day "$log"
  run_on 1 'etcdctl user delete watcher; etcdctl put first private'
  eventually "its watch ends when it is deleted" grep -x ended "$log"
  refused "and has got no later value" grep private "$log"
}
shows_masked_password() { # NUMBER
  local page
  page=$(on "$1" bash -c 'exec 3<>/dev/tcp/127.0.0.1/3379 && printf "GET /debug/vars HTTP/1.0\r\n\r\n" >&3 && cat <&3')
  [[ $page == *discovery-password* && $page != *swordfish* ]]
}

story_revocations() {
  doctor_is_content 1 2 3
  is_shut_out early 1 2 3
  revoke_behind_proxies 1 2 3
  cp "$(holder_dir stolen)/clients/stolen.crt" "$(host_root 2)/etc/etcd/pki/clients/"
  check "cert status on another host knows of the revocation" on 2 sh -c 'etcd cert status | grep "stolen.crt.*revoked"'
  run_on 2 'rm /etc/etcd/pki/clients/stolen.crt'

  is_served previous/job 1 2
  cp "$(holder_dir job)/clients/job.crt" "$(host_root 3)/root/"
  run_on 3 'etcd cert revoke /root/job.crt'
  has_ended job 1 2
  has_ended previous/job 1 2
  is_served app 1 2 3

  watch_until_deleted
  run_on 2 'systemd-run etcd --data-dir /root/scratch --discovery-password swordfish --listen-peer-urls http://127.0.0.1:3380 \
    --listen-client-urls http://127.0.0.1:3379 --advertise-client-urls http://127.0.0.1:3379'
  eventually "/debug/vars hides the password" shows_masked_password 2
}

# Each client certificate on the disk ends, or the command fails and names it, and revoking that ends it.
retire_from_first() { # NUMBER
  local name serial said code=0
  for name in admin backup; do is_served "disk$1/$name" 1; done
  said=$(on 1 etcd leave "db$1" 2>&1) || code=$?
  say "etcd leave db$1 exits with $code: $said"
  for name in admin backup; do
    serial=$(openssl x509 -noout -serial -in "$(holder_dir "disk$1")/clients/$name.crt" | sed 's/^serial=0*//')
    if grep -qi "$serial" <(grep 'is not revoked' <<<"$said"); then
      check "the command has failed, because $name is left" test "$code" = 1
      run_on 1 "etcd cert revoke ${serial,,}"
    fi
    has_ended "disk$1/$name" 1 $((5 - $1))
  done
  destroy "$1"
  join_new_host "$1" 1
}

story_retirements() {
  doctor_is_content 1
  retire_from_first 2
  back_up_on 3
  retire_from_first 3
  is_whole_again
  is_served app 1 2 3
}

story_successors() {
  local number
  for number in 1 2; do destroy "$number"; done
  eventually "host 3 has no quorum" says 3 'waiting for quorum*'
  # The manual shows the output of db2.
  uncompared recover_on 3 recover-store
  for number in 1 2; do join_new_host "$number" 3; done
  for number in 1 2; do has_ended "disk$number/admin" 1 2 3; done
  for number in 1 2; do
    check "retiring the lost db$number spares its successor" fails_with "newer member" on 3 etcd leave "db$number"
    check "also on the other new host" fails_with "newer member" on $((3 - number)) etcd leave "db$number"
  done
  is_whole_again
  for number in 1 2 3; do run_on "$number" 'etcd cert renew --force; etcdctl user list'; done
  is_served app 1 2 3
  is_shut_out early 1 2 3
  back_up_on 1 2 3
  doctor_is_content 1 2 3
}

master_key=/etc/etcd/encryption.key
make_master_key() { run_on "$1" "etcdutl encryption keygen $master_key; chown etcd $master_key"; }
follows_policy() { # NUMBER
  local setting
  eventually "host $1 has the data" holds "$1" card number-of-a-card
  back_up_on "$1"
  check "its backups are encrypted" on "$1" sh -c 'ls /var/lib/etcd/backups/*.db.age && ! ls /var/lib/etcd/backups/*.db'
  refused "no file of it has plaintext" on "$1" grep -r number-of-a-card /var/lib/etcd
  eventually "it takes a write" at "$1" put "audited$1" yes
  eventually "its audit log has that" on "$1" grep "audited$1" /var/log/etcd/audit.log
  for setting in 'quota-backend-bytes +3000000000' 'auto-compaction-retention +7h'; do
    check "it has the cluster's ${setting% *}" on "$1" sh -c "etcd config show | grep -E '^$setting'"
  done
}

story_policy() {
  local number recipient
  run_on 1 'systemctl enable --now etcd-archive'
  for number in 1 2 3; do
    make_master_key "$number"
    run_on "$number" "etcd config set encryption-key=$master_key audit-log-output=/var/log/etcd/audit.log \
      quota-backend-bytes=3000000000 auto-compaction-retention=7h; systemctl restart etcd"
    eventually "host $number serves again" has_every_write "$number"
    [[ $number == 3 ]] || eventually "doctor on host 3 says that members differ" fails_with --encryption-key on 3 etcdctl doctor
  done
  check "doctor says at once that backups have ended" fails_with BACKUP_ENCRYPT_TO on 1 etcdctl doctor
  check "and that the archive is in plaintext" fails_with ETCDCTL_ENCRYPT_TO on 1 etcdctl doctor
  recipient=$(on_wire etcdctl archive keygen "$work/hosts/backup.identity")
  for number in 1 2 3; do run_on "$number" "echo BACKUP_ENCRYPT_TO=$recipient >>/etc/etcd/backup.conf; chmod 600 /etc/etcd/backup.conf"; done
  back_up_on 1 2 3
  eventually "a client stores a secret" at 2 put card number-of-a-card

  destroy 1
  new_host 1
  power_on 1
  play_on 3 "$blocks/token-for-db1"
  check "a replacement without a master key is told how to get one" fails_with --encryption-key on 1 etcd rejoin "$token"
  check "and has received nothing" test -z "$(on 1 find /var/lib/etcd -name '*.wal')"
  make_master_key 1
  run_on 1 "etcd rejoin TOKEN --encryption-key $master_key"
  follows_policy 1
  has_ended disk1/admin 3 2
  doctor_is_content 1 2 3

  save_backup_of 2
  start_over backup.db backup.identity
  local recover='etcd recover /root/backup.db --root-key /root/root.key --identity /root/backup.identity --name db1 --address 10.0.0.5 --yes'
  check "a recovery without a master key is told the same" fails_with --encryption-key on 1 sh -c "$recover"
  make_master_key 1
  run_on 1 "$recover --encryption-key $master_key"
  follows_policy 1
}

save_backup_of() { # NUMBER
  local saved
  back_up_on "$1"
  saved=("$(host_root "$1")"/var/lib/etcd/backups/etcd-*)
  cp "${saved[-1]}" "$work/hosts/backup.db"
}
# Every machine is lost, and a new one has the root key and these files.
start_over() { # FILE...
  local number file
  for number in "${!booted[@]}"; do destroy "$number"; done
  new_host 1
  for file in root.key "$@"; do cp -r "$work/hosts/$file" "$(host_root 1)/root/"; done
  power_on 1
}

# Every client renews, and keeps the ca.crt that it was first given.
replace_cas() {
  local name
  mv "$work/hosts/root.key" "$(host_root 1)/etc/etcd/pki-issuer/ca/"
  run_on 1 'etcd cert rotate-ca start; etcd cert issue client writer --out /root/writer --force'
  cp "$(host_root 1)"/root/writer/writer.* "$work/hosts/client/"
  for name in app job; do
    check "$name renews" renew_holder "$name" --issuer https://10.0.0.5:2382
    cp "$work/hosts/client/ca.crt" "$(holder_dir "$name")/"
  done
  for name in 2 3; do eventually "host $name renews its backup certificate" on "$name" systemctl start etcd-renew; done
  run_on 1 'etcd cert rotate-ca finish --timeout 2m'
  mv "$(host_root 1)/etc/etcd/pki-issuer/ca/root.key" "$work/hosts/"
}
has_former_trust() { # NUMBER...
  local number
  is_served app "$@"
  has_ended job "$@"
  has_ended rotated/admin "$@"
  for number in "$@"; do has_shared_name "$number"; done
}

story_total_loss() {
  run_on 3 'systemctl enable --now etcd-archive'
  replace_cas
  copy_disk 2 rotated
  is_served job 2 3
  run_on 1 'etcd cert revoke job'
  is_shut_out job 2 3
  save_backup_of 2
  refused "the backup has no private key" grep -a 'PRIVATE KEY' "$work/hosts/backup.db"
  eventually "the archive has the revocation" archive_has_list 3
  run_on 3 'systemctl stop etcd-archive'
  cp -r "$(host_root 3)/var/lib/etcd-archive" "$work/hosts/archive"

  start_over archive
  run_on 1 'etcd recover --archive /root/archive --root-key root.key --name db1 --address 10.0.0.5 --yes'
  check "the archive has brought every write" has_every_write 1
  has_former_trust 1

  start_over backup.db
  run_on 1 'etcd recover backup.db --root-key root.key --name db1 --address 10.0.0.5 --yes'
  join_new_host 2 1
  join_new_host 3 2
  is_whole_again
  has_former_trust 1 2 3
  check "a client renews at a new issuer" renew_holder app --issuer https://10.0.0.7:2382
  is_served app 1 2
  doctor_is_content 1 2 3
}
# The last lines of a list are its signature.
archive_has_list() { # NUMBER
  on "$1" etcdctl archive attachments --archive /var/lib/etcd-archive |
    grep -F -- "$(grep -m 1 -B 2 END "$(host_root "$1")/etc/etcd/pki/client.crl" | sed -n 1p)"
}

# With the files that were saved when the cluster was formed, and so before any upgrade.
story_earlier_steps() {
  start_over backup.db client-ca.crt client.crl
  run_on 1 'etcd cert recover root.key --trust client-ca.crt,client.crl
    etcd cert init --name db1 --address 10.0.0.5
    etcd recover backup.db --yes'
  join_new_host 2 1
  check "a new member has the data" holds 2 first day
  is_served app 1 2
  has_ended early 1 2
  has_ended disk2/admin 1 2
}

# Each leaves the hosts, powered off, in $work/formed.
form_new() {
  prepare_hosts
  form_used_cluster
  keep_formed
}
form_upgraded() {
  upgrade_after form_used_cluster
  keep_formed
}
upgrade_after() { # FUNCTION
  prepare_hosts
  mv "$work"/hosts/{installed,current}
  cp -a "$base" "$work/hosts/installed"
  cp "$work"/earlier/*.deb "$work/hosts/installed/etcd.deb"
  check "the earlier package is installed" chroot "$work/hosts/installed" \
    env -i PATH=/usr/sbin:/usr/bin sh -c 'dpkg --install /etcd.deb && rm /etcd.deb'
  copy_guest_scripts "$work/hosts/installed"
  programs=$ETCD_EARLIER_DIR uncompared "$1"
  rm -r "$work/hosts/installed"
  mv "$work"/hosts/{current,installed}
  upgrade_in_turn
}
keep_formed() {
  ends_well 1 2 3
  power_off 1 2 3
  mv "$work/hosts" "$work/formed"
}

form_with_successor() {
  form_used_cluster
  destroy 1
  new_host 1
  power_on 1
  play_on 3 "$blocks/token-for-db1"
  play_on 1 "$blocks/rejoin-by-token"
  is_served disk1/admin 2
}
# The earlier release has recorded both machines under one name.
retire_earlier_predecessor() {
  upgrade_after form_with_successor
  eventually "doctor names the predecessor" fails_with 'etcd leave db1' on 3 etcdctl doctor
  check "that command spares the successor" on 3 sh -c 'etcd leave db1 2>&1 | grep "newer member"'
  has_ended disk1/admin 1 2
  run_on 1 'etcd cert renew --force; etcdctl user list'
  ends_well 1 2 3
}

# Each story has a copy of the formed cluster, so a failure spoils no other.
play_story() { # NAME
  local number
  trap clean_hosts EXIT
  cp -a "$work/formed" "$work/hosts"
  lay_wire
  for number in 1 2 3; do plug_in "$number"; done
  power_on 1 2 3
  is_whole_again
  "story_$1"
}

prove_trust() { # new|upgraded
  local story wrong=()
  work=$work/trust-$1
  wire=$wire-$1
  # shellcheck disable=SC2034 # life.sh reads it
  ttl=90d
  mkdir "$work"
  if [[ $1 == upgraded ]]; then
    [[ -n ${ETCD_EARLIER_DIR:-} ]] || fail "ETCD_EARLIER_DIR must name the programs of 0.15.1; .ci/run trust builds them"
    git -C "$source" archive --prefix=sources/ "${commit_of[0.15.1]}" | tar -C "$work" -x
    build_earlier "$work/sources" "$ETCD_EARLIER_DIR" "$work/earlier"
  fi
  ("form_$1")
  for story in "${stories[@]}"; do
    play_story "$story" &
    wait $! || wrong+=("$story")
  done
  if [[ $1 == upgraded ]]; then (retire_earlier_predecessor); fi
  rm -rf --one-file-system "$work"
  [[ ${#wrong[@]} == 0 ]] || fail "on the $1 cluster: ${wrong[*]}"
}
