# Part of guest.sh: the last release serves, and an update of the whole system brings this one.
# shellcheck shell=bash

rpm_version() { rpm --query --queryformat '%{VERSION}-%{RELEASE}' etcd; }
deb_version() { dpkg-query --show --showformat '${Version}' etcd; }

# The installed program is given an older number. Nothing runs it as a service yet.
refuses_older_release() { # INSTALLER
  mv /usr/bin/etcd /usr/bin/released-etcd
  LC_ALL=C sed 's/1[.]0[.]2/1.0.1/g' /usr/bin/released-etcd >/usr/bin/etcd
  chmod 755 /usr/bin/etcd
  changes_nothing 'is release 1.0.1*to 1.0.2 first' "$1"
  mv /usr/bin/released-etcd /usr/bin/etcd
}

updates_running_service() { # COMMAND-THAT-PRINTS-THE-VERSION COMMAND-THAT-UPDATES...
  local old new own pid files keys commit backup
  # As an installation from before the default backups.
  rm -f /etc/etcd/backup-defaults.conf
  systemctl daemon-reload
  echo '#edited' >>/etc/etcd/etcd.conf
  bash -e /guest/blocks/start
  etcdctl put before update >/dev/null
  systemctl start etcd-backup
  backup=$(find /var/lib/etcd /var/backups -name 'etcd-*Z.db' -printf %f)
  install -m 644 /dev/stdin /etc/etcd/archive.conf <<<AWS_SECRET_ACCESS_KEY=secret
  old=$("$1") pid=$(shows MainPID) files=$(cksum /etc/etcd/etcd.conf /etc/etcd/pki/*.crt)
  keys=$(cksum /etc/etcd/pki/ca/*.key)
  ok "$old serves"
  "${@:2}" >/dev/null
  new=$("$1")
  [ "$new" = "$(dpkg-deb --field /srv/etcd/etcd_*.deb Version)" ]
  [ "${new%-*}" != "${old%-*}" ]
  ok "${*:2}: from $old to $new"
  eventually restarted_after "$pid"
  pid=$(shows MainPID)
  [ "/proc/$pid/exe" -ef /usr/bin/etcd ]
  systemctl --quiet is-enabled etcd
  holds before update
  etcdctl put after update >/dev/null
  [ "$files" = "$(cksum /etc/etcd/etcd.conf /etc/etcd/pki/*.crt)" ]
  ok "the new program serves, with data, certificates and the edited configuration"
  [ "$keys" = "$(cksum /etc/etcd/pki/ca/*.key)" ]
  keeps_the_ca_from_the_member
  is ProtectSystem strict
  refused systemctl is-active etcd-backup.timer
  refused test -e /etc/etcd/backup-defaults.conf
  ok "the update has not turned backups on"
  [ "$(stat --format='%a %U' /var/backups/etcd-daily{,"/$backup"} | xargs)" = '700 etcd 600 etcd' ]
  refused test -e /var/lib/etcd/backups
  [ "$(stat --format=%a /etc/etcd/archive.conf)" = 640 ]
  ok "the snapshots have left the data directory, and archive.conf is closed"
  own=${new#*+} commit=$(etcd --version | sed -n 's/^Git SHA: //p')
  journalctl --sync
  journalctl --output=cat "_PID=$pid" | grep -F "\"version\":\"${own%-*}\",\"git-sha\":\"$commit\"" >/dev/null
  ok "it logs version ${own%-*} and commit $commit"
}

updates_by_yum() {
  # The programs of ETCD_EARLIER_DIR may need a newer glibc than the stand-in for CentOS 7 provides.
  rpm --install --nodeps --nosignature /srv/previous/etcd-*.rpm
  refuses_older_release by_rpm
  mkdir -p /etc/yum.repos.d
  printf '[base]\nname=base\nbaseurl=file:///srv/theirs\ngpgcheck=0\n' >/etc/yum.repos.d/base.repo
  cp /guest/blocks/repository /etc/yum.repos.d/etcd.repo
  updates_running_service rpm_version yum --quiet update
  backs_up_revocations
  recovers_after_a_wipe
  closes_a_file_with_a_password
}

updates_by_apt() {
  apt_install /srv/previous
  refuses_older_release by_dpkg
  sed -i 's|/srv/previous|/srv/etcd|' /etc/apt/sources.list.d/etcd.list
  apt-get -qq update
  updates_running_service deb_version apt-get -qq upgrade
  backups_follow_encryption
  recovers_after_a_wipe /var/lib/etcd-archive
}
