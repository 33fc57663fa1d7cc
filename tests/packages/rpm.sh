# Installed, upgraded and erased by dnf, from the generated repository, into a root of its own.
# shellcheck shell=bash

in_root() { chroot "$root" "$@"; }
dnf_in_root() {
  dnf --quiet --assumeyes --installroot="$root" --releasever=7 --setopt=reposdir="$root.repos" \
    --setopt=cachedir="$root.dnf" --setopt=keepcache=False --setopt=logdir="$work" "$@"
}

# The base system of CentOS 7, as far as packages ask for it, and its etcd.
make_stand_ins() {
  local top=$work/stand-ins spec specs
  mkdir -p "$top"
  {
    printf 'Name: centos7-base\nVersion: 7\nRelease: 1\nSummary: s\nLicense: none\nBuildArch: noarch\n'
    grep -vE '^#|^rpmlib|^/' "$here/centos7.provides" | sed 's/^/Provides: /'
    printf 'Provides: /bin/sh\n%%description\ns\n%%files\n'
  } >"$top/base.spec"
  specs=("$top/base.spec")
  if fetched "$centos_etcd"; then specs+=("$here/centos7-etcd.spec"); fi
  for spec in "${specs[@]}"; do
    rpmbuild -bb --quiet --nodeps --target x86_64-linux --define "_topdir $top" --define "programs $centos_etcd/bin" \
      "$spec" >/dev/null
  done
  createrepo_c --quiet "$top/RPMS"
}

# README's file for yum, with another place in it, and, in the end, another key.
use_repository() { # URL [KEY]
  mkdir -p "$root.repos"
  printf '[base]\nname=base\nbaseurl=file://%s\ngpgcheck=0\n' "$work/stand-ins/RPMS" >"$root.repos/base.repo"
  sed -e "s|file:///srv/etcd|$1|" -e "s|^gpgkey=.*|gpgkey=${2:-$1/yum/etcd.asc}|" "$blocks/repository" \
    >"$root.repos/etcd.repo"
}

# A command of the manual, in a checkout that has built the packages; yum is called dnf today.
with_yum() ( # BLOCK
  yum() { dnf_in_root "$@"; }
  mkdir -p "$work/checkout/target"
  ln -sfn "$second" "$work/checkout/target/packages"
  cd "$work/checkout" && . "$blocks/$1"
)

state_is_kept() { [[ $(cat "$root"/{var/lib/etcd,etc/etcd/pki,etc/etcd/pki-issuer}/kept | xargs) == "data key ca" ]]; }

install_by_dnf() {
  root=$work/rpm-root
  cp -a "$base" "$root"
  use_repository "file://$first" "file://$work/stranger.asc"
  refused "dnf refuses packages of a stranger's key" dnf_in_root install 'etcd > 3.5'
  use_repository "file://$first"
  check "dnf installs ours" with_yum yum-install
  check "the program runs" in_root etcd --version
  check "the user is made" in_root sh -c 'test "$(getent passwd etcd | cut -d: -f6,7)" = /var/lib/etcd:/sbin/nologin'
  check "data is the user's" test "$(in_root stat -c '%a %U %G' /var/lib/etcd)" = "700 etcd etcd"
  check "certificates are the user's" test "$(in_root stat -c '%a %U %G' /etc/etcd/pki)" = "700 etcd etcd"
  check "the audit log's directory is the user's" test "$(in_root stat -c '%a %U %G' /var/log/etcd)" = "700 etcd etcd"
  check "the issuer has directories of its own" \
    test "$(in_root stat -c '%a %U %G' /etc/etcd/pki-issuer /var/log/etcd-issuer | sort -u)" = "700 etcd-issuer etcd-issuer"
  refused "nothing is enabled" in_root systemctl is-enabled etcd
  echo data >"$root/var/lib/etcd/kept"
  echo key >"$root/etc/etcd/pki/kept"
  echo ca >"$root/etc/etcd/pki-issuer/kept"
  echo '#edited' >>"$root/etc/etcd/etcd.conf"
  in_root systemctl enable --quiet etcd
  use_repository "$at/second"
  check "dnf upgrades ours, by http" dnf_in_root --refresh upgrade etcd
  check "it is the higher release" test "$(rpm --root "$root" -q --qf '%{RELEASE}' etcd)" = 2
  check "the edited configuration is kept" grep -q edited "$root/etc/etcd/etcd.conf"
  check "data and certificates are kept" state_is_kept
  check "it is still enabled" in_root systemctl is-enabled etcd
  check "dnf erases the upgrade" dnf_in_root remove etcd
  refused "the program is gone" test -e "$root/usr/bin/etcd"
  check "the edited configuration is saved" grep -q edited "$root/etc/etcd/etcd.conf.rpmsave"
  check "data and certificates stay" state_is_kept
  check "the users that own them stay" in_root getent passwd etcd etcd-issuer
  refused "it is not enabled any more" test -e "$root/etc/systemd/system/multi-user.target.wants/etcd.service"
  rm "$root"/{var/lib/etcd,etc/etcd/pki,etc/etcd/pki-issuer}/kept
  check "README's line installs it again" with_yum readme-yum
  check "it is the last build's" test "$(rpm --root "$root" -q --qf '%{VERSION}-%{RELEASE}' etcd)" = "$version-2"
}
