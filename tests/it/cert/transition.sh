# One member with files of another CA is taken over, and those files change during the transition.
# shellcheck shell=sh disable=SC2154 # transition_machine.sh runs first

url=https://127.0.0.2:2379

# The old CAs, and what they sign.
mkdir old
cat >openssl.cnf <<'TEXT'
[req]
distinguished_name = any
x509_extensions = authority
[authority]
basicConstraints = critical, CA:true
[ca]
default_ca = own
[own]
database = index
default_md = sha256
default_crl_days = 30
[any]
TEXT
export OPENSSL_CONF="$top/openssl.cnf"
: >index
request() { # NAME FLAG...
  name=$1
  shift
  openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$name" -keyout "old/$name.key" "$@" 2>/dev/null
}
sign() { # NAME CA DAYS EXTENSION
  echo "$4" >extension
  request "$1" | openssl x509 -req -days "$3" -CA "old/$2.crt" -CAkey "old/$2.key" -extfile extension -out "old/$1.crt" 2>/dev/null
}
# As cfssl makes them from its list of hosts: 127.0.0.2, "", "*" and "10.0.0.0/8".
names=subjectAltName=DER:301787047f000002820082012a820a31302e302e302e302f38
by_ca() { openssl ca -cert old/ca.crt -keyfile old/ca.key "$@" 2>/dev/null; }
revoke() { by_ca -revoke "old/$1.crt" && by_ca -gencrl -out old/crl; }
end_of() { date -u +%FT%TZ -d "$(openssl x509 -noout -enddate -in "old/$1.crt" | cut -d = -f 2)"; }
request ca -x509 -days 900 -out old/ca.crt
request other-ca -x509 -days 800 -out old/other-ca.crt
cat old/ca.crt old/other-ca.crt >old/trusted.crt
by_ca -gencrl -out old/crl
sign server ca 90 $names
for client in kept leaked late; do sign $client ca 90 extendedKeyUsage=clientAuth; done
sign stranger other-ca 90 extendedKeyUsage=clientAuth

as() { # CLIENT ARGUMENT...
  client=$1
  shift
  etcdctl --endpoints $url --cacert old/ca.crt --cert "old/$client.crt" --key "old/$client.key" "$@"
}
is_refused() { ! ETCDCTL_COMMAND_TIMEOUT=1s as "$1" get key && as kept get key; }
served() { openssl s_client -connect 127.0.0.2:2379 -cert old/kept.crt -key old/kept.key </dev/null 2>/dev/null | openssl x509; }
serves() { [ "$(served)" = "$(cat "$1")" ]; }
status_says() { etcd cert transition status 2>&1 | grep -F -- "$1"; }
doctor() { etcdctl doctor || :; }

flags="--name db1 --data-dir /var/lib/etcd/db1 --listen-client-urls $url --advertise-client-urls $url --client-cert-auth \
--cert-file $top/old/server.crt --key-file $top/old/server.key --trusted-ca-file $top/old/trusted.crt --client-crl-file $top/old/crl"
printf '[Service]\nExecStart=%s\n' "$top/etcd $flags" >/etc/systemd/system/etcd.service
# shellcheck disable=SC2086 # the flags are split into words
etcd $flags >/run/log 2>&1 &
echo $! >/run/etcd.pid
await as kept put key 0

# A file that a server cannot use stops the takeover before any change.
mv old/crl old/crl.away
refuses "$top/old/crl" etcd init --dry-run --accept-loss quorum
refuses "nothing was changed" etcd init --accept-loss quorum
[ ! -e /etc/etcd/pki ] || fail "a refused takeover has left files"
mv old/crl.away old/crl

# This server has a directory of its own under the same path, so the takeover must not stop it.
unshare --mount sh -c 'mount -t tmpfs none /var/lib && exec etcd --data-dir /var/lib/etcd/db1 \
  --listen-client-urls http://127.0.0.3:12379 --advertise-client-urls http://127.0.0.3:12379 \
  --listen-peer-urls http://127.0.0.3:12380' >/dev/null 2>&1 &
neighbour=$!
await etcdctl --endpoints http://127.0.0.3:12379 put key 0

for dry_run in --dry-run ''; do
  prints 'which are not valid: "", "*", "10.0.0.0/8"' etcd init --accept-loss quorum $dry_run
  says "the old certificate in $top/old/server.crt expires at $(end_of server)"
  says "the old CA in $top/old/trusted.crt expires at $(end_of other-ca)"
done
prints OK etcdctl --endpoints http://127.0.0.3:12379 put key 1
kill $neighbour
prints 'to take the member "db1" over' etcd cert token create --role member --name db1 --issuer https://127.0.0.1:2382
for command in 'etcd cert transition status' doctor; do
  # shellcheck disable=SC2086 # the command is split into words
  prints "the old certificate in $top/old/server.crt expires at $(end_of server)" $command
  says "the old CA in $top/old/trusted.crt expires at $(end_of other-ca)"
done

# Open connections end with a revocation and with their CA, and only those.
for client in kept leaked stranger; do as $client watch key --rev 1 >$client.events 2>&1 & done
for client in kept leaked stranger; do await grep PUT $client.events; done
revoke leaked
await grep 'closed a connection: its certificate was revoked' /run/log
cp old/ca.crt old/trusted.crt
await grep 'closed a connection: the CA of its certificate is no longer trusted' /run/log
as kept put key secret >/dev/null
await grep secret kept.events
[ "$(grep -c 'closed a connection' /run/log)" = 2 ] || fail "another connection was closed"
if grep secret leaked.events stranger.events; then fail "a distrusted client has read"; fi
is_refused leaked >said 2>&1 || fail "a revoked client is admitted"

sign server ca 200 $names
await serves old/server.crt
await status_says "old/server.crt expires at $(end_of server)"

# The last good files apply while the originals are broken or missing, also after a restart.
cp old/server.crt last.crt
cp old/kept.key old/server.key
rm old/trusted.crt
await status_says 'does not belong to the certificate'
await status_says "db1 keeps its last good copy of $top/old/trusted.crt"
prints 'on db1, an old file cannot be used' doctor
refuses 'could not start with its old settings' etcd cert transition abort --accept-loss quorum,access
systemctl stop etcd.service
revoke late
systemctl start etcd.service
await as kept get key
serves last.crt || fail "another certificate is served"
is_refused late >said 2>&1 || fail "a client that was revoked during the restart is admitted"

etcd cert transition finish --accept-loss access >said 2>&1 || fail "the transition does not end"
[ ! -e /etc/etcd/pki/transition ] || fail "the copies are left"
doctor >said 2>&1
if grep -F "$top/old" said; then fail "doctor names an old file"; fi
echo "all checks have passed"
