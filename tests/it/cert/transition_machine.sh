# A machine with the package, on which a script stands in for systemd, and the checks of the transition's tests.
# shellcheck shell=sh

top=$PWD
export PATH="$top:$PATH" ETCDCTL_COMMAND_TIMEOUT=1m

fail() { echo "$1"; cat said; tail -n 20 /run/log; exit 1; } >&2
await() {
  deadline=$(($(date +%s) + 90))
  until "$@" >said 2>&1; do
    [ "$(date +%s)" -lt $deadline ] || fail "this never held: $*"
    sleep 0.2
  done
}
says() { grep -qF -- "$1" said || fail "no '$1' in:"; }
prints() { # TEXT COMMAND...
  text=$1
  shift
  "$@" >said 2>&1 || fail "this failed: $*"
  says "$text"
}
refuses() { # TEXT COMMAND...
  text=$1
  shift
  if "$@" >said 2>&1; then fail "this was not refused: $*"; fi
  says "$text"
}

# The paths of a machine with the package.
mount -t proc proc /proc
mount -t tmpfs none /run
mount -t tmpfs none /var/lib
mkdir -p /run/systemd/system /run/etc/etcd /run/etc/systemd/system /run/upper /run/work /var/lib/etcd
grep '^root:' /etc/passwd >/run/etc/passwd
grep '^root:' /etc/group >/run/etc/group
echo "127.0.0.1 localhost $(uname -n)" >/run/etc/hosts
mount --bind /run/etc /etc
mount -t overlay none -o lowerdir=/usr/lib,upperdir=/run/upper,workdir=/run/work /usr/lib
mkdir -p /usr/lib/etcd
mkdir -p /usr/lib/systemd
mount -t tmpfs none /usr/lib/etcd
mount -t tmpfs none /usr/lib/systemd
mkdir /usr/lib/systemd/system
printf '#!/bin/sh\n' >/usr/lib/etcd/prepare-timers
cat >/usr/lib/systemd/system/etcd.service <<TEXT
[Unit]
Wants=etcd-setup@%p.service
[Service]
Environment=ETCD_PKI_DIR=/etc/etcd/pki ETCD_REQUIRE_TLS=true
EnvironmentFile=-/etc/etcd/etcd.conf
ExecStart=$top/etcd
TEXT
cat >systemctl <<'TEXT'
#!/bin/sh
runs() { [ -s /run/$1.pid ] && grep -qs '^State:.[^Z]' /proc/$(cat /run/$1.pid)/status; }
case $* in
show*etcd.service) if runs etcd; then printf 'ActiveState=active\nNotifyAccess=none\n'; fi ;;
is-active*etcd.service) runs etcd ;;
is-*) exit 3 ;;
stop*etcd.service*)
  if runs etcd; then kill $(cat /run/etcd.pid); fi
  while runs etcd; do sleep 0.1; done
  ;;
start*etcd.service)
  exec >>/run/log 2>&1 </dev/null
  runs issuer || { etcd cert serve & echo $! >/run/issuer.pid; }
  set -a
  . /etc/etcd/etcd.conf
  runs etcd || { ETCD_PKI_DIR=/etc/etcd/pki ETCD_REQUIRE_TLS=true etcd & echo $! >/run/etcd.pid; }
  ;;
esac
TEXT
chmod +x systemctl /usr/lib/etcd/prepare-timers
