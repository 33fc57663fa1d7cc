# Part of guest.sh: the daily backups.
# shellcheck shell=bash

has_backup() { # [DIRECTORY]
  unit_is etcd-backup ActiveState inactive &&
    [ -n "$(find "${1:-/var/lib/etcd/backups}" -name 'etcd-*Z.db')" ]
}
timers_are() { # enabled|active
  systemctl --quiet "is-$1" etcd-backup.timer && systemctl --quiet "is-$1" etcd-applications.timer
}

backs_up_by_default() {
  systemctl --quiet is-active etcd-backup.timer
  eventually has_backup
  [ "$(stat --format='%a %U' /var/lib/etcd/backups/etcd-*.db | sort -u)" = '600 etcd' ]
  [[ $(bare etcdctl doctor -w json || true) == *"newest backup ($HOSTNAME:/var/lib/etcd/backups/etcd-"* ]]
  ok "a new installation saves a backup at once, in its sandbox, and the cluster knows it"
}

backups_follow_their_settings() {
  unit_is etcd-backup-first.timer ActiveState inactive
  ok "later starts save no further backup"
  printf 'BACKUP_BY_DEFAULT=false\nBACKUP_DIR=/var/lib/etcd/other\n' >/etc/etcd/backup.conf
  systemctl stop etcd-backup.timer
  rm -r /var/lib/etcd/backups
  reload_and_restart
  refused systemctl is-active etcd-backup.timer
  ok "backups can be turned off"
  systemctl --quiet enable --now etcd-backup.timer
  eventually has_backup /var/lib/etcd/other
  rm /var/lib/etcd/backups/elsewhere
  reload_and_restart
  unit_is etcd-backup-first.timer ActiveState inactive
  ok "enabling the timer saves one at once, and only once, also in another directory"
  systemctl --quiet disable --now etcd-backup.timer
  rm -r /etc/etcd/backup.conf /var/lib/etcd/{other,backups}
}
