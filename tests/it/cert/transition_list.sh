# Two members in plaintext are taken over in turn, under clients that follow the member list.
# shellcheck shell=sh disable=SC2154 # transition_machine.sh runs first

db1=127.0.0.2:2379 db2=127.0.0.3:12379 pki=/etc/etcd/pki
flags_of() { # NAME SCHEME ADDRESS PORTS-BEGIN-WITH
  echo "--name $1 --data-dir /var/lib/etcd/$1 --enable-v2 \
--listen-client-urls $2://$3:${4}79 --advertise-client-urls $2://$3:${4}79 \
--listen-peer-urls $2://$3:${4}80 --initial-advertise-peer-urls $2://$3:${4}80 \
--initial-cluster db1=$2://127.0.0.2:2380,db2=$2://127.0.0.3:12380"
}
# It has a disk of its own, so the takeover leaves it alone.
mkdir -p disk/etcd
start_db2() { # SCHEME FLAG...
  if [ -n "${second:-}" ]; then kill "$second" && { wait "$second" || :; }; fi
  scheme=$1
  shift
  # shellcheck disable=SC2046 # the flags are split into words
  unshare --mount sh -c 'mount --bind disk /var/lib && exec etcd "$@"' - \
    $(flags_of db2 "$scheme" 127.0.0.3 123) "$@" >>/run/log 2>&1 &
  second=$!
}
# As `etcd join` leaves it on a machine of its own.
take_db2_over() { start_db2 https --pki-dir "$top/db2" --require-tls; }

fetch() { curl -sSf --max-time 20 --cacert $pki/ca.crt --cert app/app.crt --key app/app.key "$@"; }
ctl() { etcdctl --cacert $pki/ca.crt --cert app/app.crt --key app/app.key --endpoints "$@"; }
names_only() { # CLIENT-URLS COMMAND...
  expected=$1
  shift
  found=$("$@" | grep -oE 'https?://[0-9.]*:1?2379' | sort -t / -k 3 | xargs)
  [ "$found" = "$expected" ] || { echo "$* names '$found'" && return 1; }
}
lists() { # ENDPOINT CLIENT-URLS
  names_only "$2" fetch --data '{}' "$1/v3/cluster/member/list" &&
    names_only "$2" fetch "$1/v2/members" &&
    names_only "$2" fetch "$1/v2/machines" &&
    names_only "$2" ctl "$1" member list
}
old_clients() { etcd cert transition status -w json | grep -o '"address"' | wc -l; }

printf '[Service]\nExecStart=%s\n' "$top/etcd $(flags_of db1 http 127.0.0.2 23)" >/etc/systemd/system/etcd.service
# shellcheck disable=SC2046 # the flags are split into words
etcd $(flags_of db1 http 127.0.0.2 23) >>/run/log 2>&1 &
echo $! >/run/etcd.pid
start_db2 http
await etcdctl --endpoints http://$db2 put key 0

{
  etcd init --accept-loss quorum &&
    etcd cert issue client app --out app &&
    etcd cert issue server db2 --san 127.0.0.3 --out db2 &&
    etcd cert issue peer db2 --san 127.0.0.3 --out db2
} >said 2>&1 || fail "db1 is not taken over"
mkdir -m 700 db2/transition
sed 's/127.0.0.2:23\(79\|80\)/DB1:\1/; s/127.0.0.3:12380/127.0.0.2:2380/; s/DB1:/127.0.0.3:123/' \
  $pki/transition/old-ways.json >db2/transition/old-ways.json

await lists https://$db1 "https://$db1 http://$db2"
await ctl https://$db1 endpoint health --cluster
take_db2_over
await lists https://$db1 "https://$db1 https://$db2"
start_db2 http
await lists https://$db1 "https://$db1 http://$db2"
take_db2_over
for member in $db1 $db2; do await lists "https://$member" "https://$db1 https://$db2"; done

own="--cert-file $pki/server.crt --key-file $pki/server.key --trusted-ca-file $pki/ca.crt"
# shellcheck disable=SC2086 # the flags are split into words
etcd --proxy on --data-dir proxy --initial-cluster db1=http://127.0.0.2:2380 --listen-client-urls https://127.0.0.2:22379 \
  $own --client-cert-file app/app.crt --client-key-file app/app.key --peer-cert-file $pki/peer.crt \
  --peer-key-file $pki/peer.key --peer-trusted-ca-file $pki/peer-ca.crt >proxy.log 2>&1 &
await ctl https://127.0.0.2:22379 put key 1
await ctl https://$db1 endpoint health --cluster
[ "$(old_clients)" = 0 ] || fail "a client that follows the list has used plaintext"

for member in $db1 $db2; do await lists "http://$member" "http://$db1 http://$db2"; done
[ "$(old_clients)" = 1 ] || fail "the client in plaintext is not named"

etcd cert transition finish --accept-loss access >said 2>&1 || fail "the transition does not end"
for member in $db1 $db2; do
  lists "https://$member" "https://$db1 https://$db2" >said 2>&1 || fail "the list has plaintext after the end"
done
await ctl https://127.0.0.2:22379 put key 2
echo "all checks have passed"
