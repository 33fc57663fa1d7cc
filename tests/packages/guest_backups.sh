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

# As with cfssl's usual profile, one certificate is both a server's and a client's. The first start's admin is not trusted.
backs_up_with_other_certificates() {
  etcd cert init --pki-dir /root/other >/dev/null
  install -d /etc/etcd/ssl
  install -o etcd -m 600 /root/other/{ca.crt,peer.crt,peer.key} /etc/etcd/ssl
  printf '%s\n' ETCD_{CERT_FILE=/etc/etcd/ssl/peer.crt,KEY_FILE=/etc/etcd/ssl/peer.key,TRUSTED_CA_FILE=/etc/etcd/ssl/ca.crt} \
    ETCD_{LISTEN,ADVERTISE}_CLIENT_URLS=https://127.0.0.1:3379 >>/etc/etcd/etcd.conf
  systemctl restart etcd
  systemctl start etcd-backup etcd-archive
  eventually etcdctl archive verify --archive /var/lib/etcd-archive
  ok "the backups and the archive follow the member to another port and another CA"
}
