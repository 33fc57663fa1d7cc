# A member that a shell has started has stopped, and the package's unit is started in its place.
# shellcheck shell=sh disable=SC2154 # transition_machine.sh runs first

record=/etc/etcd/other-members.json
hides="this machine already has a member, db1, with the data in $top/data"
unit_variables='ETCD_PKI_DIR=/etc/etcd/pki ETCD_MEMBER_FILE=/etc/etcd/pki/member.json'
sed -i "s|ETCD_PKI_DIR=/etc/etcd/pki|$unit_variables|" /usr/lib/systemd/system/etcd.service systemctl
echo WorkingDirectory=/var/lib/etcd >>/usr/lib/systemd/system/etcd.service
sed -i '/^start\*etcd.service/a cd /var/lib/etcd' systemctl
touch /etc/etcd/etcd.conf
# shellcheck disable=SC2086 # the variables are split into words
before_start() (cd /var/lib/etcd && env $unit_variables etcd cert init --if-needed)
files() { find /etc/etcd /var/lib/etcd -printf '%p %s\n' | sort; }
start_old() {
  etcd --name db1 --data-dir data >>/run/log 2>&1 &
  process=$!
  await etcdctl --endpoints http://127.0.0.1:2379 put key old
}
stop_old() { kill "$process" && { wait "$process" || true; }; }

start_old
prints 'found the member db1' etcd config survey
stop_old
files >before
refuses "$hides" before_start
says "\`cd $top && $top/etcd --name db1 --data-dir data\`"
for command in init 'init --now' 'init --now --dry-run' 'init --force --now'; do
  # shellcheck disable=SC2086 # the command is split into words
  refuses "$hides" etcd $command
done
refuses "does not run this machine's member db1" etcdctl doctor --command-timeout 20s
files | diff before - >said || fail "a refusal has changed files"

# A record that cannot be read does not pass for none.
mv $record record
echo '[{' >$record
refuses 'may have a member' before_start
refuses "rm $record" etcd init --now

# Without the record, the unit creates a store. That is refused once the member is known.
rm $record
before_start >said
systemctl start etcd.service
await etcdctl endpoint health
await test -e /etc/etcd/pki/member.json
mv record $record
refuses 'serves an empty store in the place of the member db1' etcdctl doctor --command-timeout 20s
systemctl stop etcd.service
refuses "$hides" before_start

start_old
prints 'set aside the store that it has created' etcd init --dry-run
etcd init >said 2>&1 || fail "the member is not taken over"
prints old etcdctl get key
test -d /var/lib/etcd/default.etcd/set-aside || fail "the unused store was not kept"
before_start >said 2>&1 || fail "the unit cannot start the member that it has taken over"
echo 'all checks have passed'
