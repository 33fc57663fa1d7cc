# A member below an intermediate CA is taken over, and its old command is run again, as from rc.local.
# shellcheck shell=sh disable=SC2154 # transition_machine.sh runs first

url=https://127.0.0.2:2379 data=/var/lib/etcd/db1 member_file=/etc/etcd/pki/member.json
sed -i "s|ETCD_REQUIRE_TLS=true|& ETCD_MEMBER_FILE=$member_file|" /usr/lib/systemd/system/etcd.service systemctl
# The test starts the old unit's command itself.
sed -i '/^case /a show*old.service) echo ActiveState=active ;;' systemctl

printf '[req]\ndistinguished_name = any\n[any]\n' >openssl.cnf
export OPENSSL_CONF="$top/openssl.cnf"
request() { # NAME FLAG...
  name=$1
  shift
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$name" -keyout "$name.key" "$@" 2>/dev/null
}
sign() { # NAME CA EXTENSION
  echo "$3" >extension
  request "$1" | openssl x509 -req -days 90 -CA "$2.crt" -CAkey "$2.key" -extfile extension -out "$1.crt" 2>/dev/null
}
request root -x509 -days 900 -addext basicConstraints=critical,CA:true -out root.crt
sign issuing root basicConstraints=critical,CA:true,pathlen:0
sign server issuing subjectAltName=IP:127.0.0.2
sign app issuing extendedKeyUsage=clientAuth
cat issuing.crt root.crt >trusted.crt

old="etcd --name db1 --data-dir $data --listen-client-urls $url --advertise-client-urls $url \
--cert-file $top/server.crt --key-file $top/server.key --trusted-ca-file $top/trusted.crt"
printf '[Service]\nExecStart=%s\n' "$top/$old" >/etc/systemd/system/old.service
start_old() { # FLAG...
  $old "$@" >>/run/log 2>&1 &
  process=$!
  await etcdctl --endpoints $url --cacert trusted.crt --cert app.crt --key app.key put key 0
}
take_over() {
  etcd init --accept-loss quorum >said 2>&1 || fail "the member is not taken over"
  await test -e $member_file
}
is_refused() {
  # shellcheck disable=SC2086 # the command is split into words
  refuses "etcd.service runs the member in $data now" timeout 60 $old
  says 'Remove this command from whatever starts it'
  says "set --member-file=$member_file"
}
has_ended() { ! grep -qs '^State:.[^Z]' "/proc/$1/status"; }
stop_issuer() { issuer=$(cat /run/issuer.pid) && kill "$issuer" && await has_ended "$issuer"; }
files() { find $data /etc/etcd -printf '%p %m %s %T@\n' | sort; }

start_old
take_over
prints 'server.crt: OK' openssl verify -CAfile /etc/etcd/pki/ca.crt server.crt
prints 'to take the member "db1" over' etcd cert token create --role member --name db1 --issuer https://127.0.0.1:2382
if grep -q 'new machine' said; then fail "the token's advice is for a new machine"; fi
# The service holds the lock.
is_refused

etcd cert transition abort --accept-loss quorum,access >said 2>&1 || fail "the transition is not aborted"
stop_issuer
start_old

take_over
etcd cert transition finish --accept-loss access >said 2>&1 || fail "the transition does not end"
stop_issuer
systemctl stop etcd.service
before=$(files)
is_refused
[ "$(files)" = "$before" ] || fail "the refused start has changed a file"

# This stands for a release that refuses nothing.
start_old --member-file=$member_file
mkdir stopped
printf '#!/bin/sh\ncat /run/state\n' >stopped/systemctl
chmod +x stopped/systemctl
for state in 'activating\nSubState=auto-restart' inactive; do
  printf 'ActiveState=%b\n' "$state" >/run/state
  refuses "process $process runs $top/etcd, and holds the data directory $data, 127.0.0.2:2379" \
    env PATH="$top/stopped:$PATH" etcdctl doctor --command-timeout 10s
  says "kill $process"
  if grep -E 'peer-certificate|--cacert|disable' said; then fail "doctor blames something else"; fi
done
echo "all checks have passed"
