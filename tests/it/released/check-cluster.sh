# check-cluster.sh VERSION
# Starts today's programs on the machines in cluster.tgz, which tests/released/make-cluster describes.
# shellcheck shell=bash
set -Eeuo pipefail
version=$1
# shellcheck source=tests/it/released/machines.sh
. ./machines.sh
trap 'fail "line $LINENO: $BASH_COMMAND"' ERR

mkdir bin logs
mv etcd etcdctl etcdutl bin
tar -xzf cluster.tgz --no-same-owner
mount --bind . /srv
cd /srv
echo $(($(<made) - EPOCHSECONDS)) >offset
export PATH=/srv/bin:$PATH LD_PRELOAD=/srv/clock.so CLOCK_OFFSET=/srv/offset

renew() { on "${1%/*}" cert renew "${1#*/}" --force --issuer="$(url "$2" 2382)"; } # MACHINE/CLIENT ISSUER

has_ended() { # MACHINE/CLIENT MEMBER ISSUER
  is_shut_out "$1" "$2"
  refuses revoked renew "$1" "$3"
}

# The command also fails after the removal, if it has left a certificate valid.
leave() { # MEMBER
  on db3 leave "$1" >logs/leave 2>&1 || grep -q 'is not revoked' logs/leave
}

has_quota() { etcd config show --config-file="$1/etcd.conf.yml" | grep -E '^quota-backend-bytes +3000000000 '; } # MACHINE

echo "== the members serve all their data with their own settings"
for member in db1 db2 db3; do start $member; done
start_issuer db1
if since 0.15.1; then start_issuer db3; fi
# This member was killed, so it replays its WAL.
eventually contents db2 | diff recorded/contents -
for member in db1 db2 db3; do eventually history_hash $member | diff recorded/hash -; done
has_quota db1
admin db2 member list | diff recorded/members -
refuses 'permission denied' admin db2 --user=ann:public get first

echo "== the CA knows what it has issued and revoked"
eventually serials $issuer | diff recorded/serials -
is_served app/app db1
has_ended early/early db2 $issuer
if since 0.15.1; then has_ended db4/admin db1 db3; fi
refuses revoked renew db4/peer $issuer
refuses 'was used already' on stranger cert join "$(<recorded/app.token)"

echo "== the CA issues and renews"
on late cert join "$(<recorded/late.token)"
is_served late/late db2
on today cert join "$(token db1 client today)"
is_served today/today db3
before=$(serial_of app/pki/clients/app.crt)
renew app/app db1
[[ $(serial_of app/pki/clients/app.crt) != "$before" ]]
is_served app/app db3
copy_certificates db2 db2-previous
on db2 cert renew --force
if since 0.15.1; then has_shared_name db2; fi

if since 1.3.0; then
  echo "== certificates and tokens keep their roles"
  renew prometheus/prometheus db3
  refuses 'permission denied' as prometheus/prometheus db2 --user=ann:public get key/1
  on operator cert join "$(<recorded/operator.token)"
  prints ann as operator/operator db2 user list
fi

echo "== a revocation covers what the release has issued and renewed"
is_served job-previous/job db2
on $issuer cert revoke /srv/job/pki/clients/job.crt
has_ended job/job db2 $issuer
has_ended job-previous/job db2 $issuer

if since 0.15.1; then
  echo "== the lost machine ends, and its successor stays"
  # Before 0.20.0, the samples' issuers recorded both machines under one name and revoked neither.
  if ! since 0.20.0; then
    is_served db1-lost/admin db2
    eventually refuses 'newer member' on db3 leave db1
  fi
  has_ended db1-lost/admin db2 db3
  on db1 cert renew --force
  is_served db1/admin db3
  has_voters db1 3

  echo "== a member leaves with the certificates that the release has issued to its machine"
  eventually leave db2
  # The oldest records do not tie a client to the machine that redeemed its token, so the command names it.
  if ! since 0.20.0; then
    grep "is not revoked.*$(serial_of db2-previous/pki/clients/backup.crt)" logs/leave
    on db3 cert revoke /srv/db2-previous/pki/clients/backup.crt
  fi
  for client in admin backup; do has_ended db2-previous/$client db3 db3; done
fi

echo "== the backup and the root key bring back the data and the trust"
stop KILL db1 db2 db3
mkdir -p db5/pki-issuer
mapfile -t flags < <(url_flags db5)
flags+=(--name=db5 --issuer="$(url db5 2382)")
if since 0.20.0; then
  on db5 recover /srv/safe/etcd-*.db --root-key=/srv/safe/root.key --yes "${flags[@]}"
  has_shared_name db5
  has_quota db5
else
  # These snapshots have no attachments.
  on db5 cert recover /srv/safe/root.key --trust=/srv/safe/client-ca.crt,/srv/safe/client.crl --issuer="$(url db5 2382)"
  on db5 cert init --config-out=etcd.conf.yml "${flags[@]}"
  on db5 recover /srv/safe/etcd-*.db --yes
fi
start db5
start_issuer db5
eventually contents db5 | diff recorded/contents -
is_served job-previous/job db5
has_ended early/early db5 db5
renew job/job db5
is_served job/job db5
stop KILL db5
echo "all checks have passed"
