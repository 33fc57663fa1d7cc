# Part of guest.sh: the daily backups.
# shellcheck shell=bash

has_backup() { # [DIRECTORY]
  unit_is etcd-backup ActiveState inactive &&
    [ -n "$(find "${1:-/var/backups/etcd-daily}" -name 'etcd-*Z.db')" ]
}
timers_are() { # enabled|active
  systemctl --quiet "is-$1" etcd-backup.timer && systemctl --quiet "is-$1" etcd-applications.timer
}

backs_up_by_default() {
  systemctl --quiet is-active etcd-backup.timer
  eventually has_backup
  [ "$(stat --format='%a %U' /var/backups/etcd-daily/etcd-*.db | sort -u)" = '600 etcd' ]
  [[ $(bare etcdctl doctor -w json || true) == *"newest backup ($HOSTNAME:/var/backups/etcd-daily/etcd-"* ]]
  [ "$(stat --format='%a %U' /etc/etcd/archive.conf)" = '600 root' ]
  ok "a new installation saves a backup at once, in its sandbox, and the cluster knows it"
}

backups_follow_their_settings() {
  unit_is etcd-backup-first.timer ActiveState inactive
  ok "later starts save no further backup"
  printf 'BACKUP_BY_DEFAULT=false\nBACKUP_DIR=/var/lib/etcd/other\n' >/etc/etcd/backup.conf
  systemctl stop etcd-backup.timer
  rm -r /var/backups/etcd-daily
  reload_and_restart
  refused systemctl is-active etcd-backup.timer
  ok "backups can be turned off"
  systemctl --quiet enable --now etcd-backup.timer
  eventually has_backup /var/lib/etcd/other
  rm /var/backups/etcd-daily/elsewhere
  reload_and_restart
  unit_is etcd-backup-first.timer ActiveState inactive
  ok "enabling the timer saves one at once, and only once, also in another directory"
  systemctl --quiet disable --now etcd-backup.timer
  rm -r /etc/etcd/backup.conf /var/lib/etcd/other /var/backups/etcd-daily
}

newest_backup() { find /var/backups/etcd-daily -name 'etcd-*Z.db*' | sort | tail -n 1; }

has_backup_after() { # BACKUP
  unit_is etcd-backup ActiveState inactive && [[ $(newest_backup) > $1 ]]
}

backs_up_revocations() {
  local daily before name
  systemctl --quiet enable --now etcd-backup.timer
  systemctl start etcd-backup
  daily=$(find /var/backups/etcd-daily -name 'etcd-*Z.db' | sort)
  for name in one two; do
    before=$(newest_backup)
    etcd cert issue client $name >/dev/null
    etcd cert revoke $name >/dev/null
    eventually has_backup_after "$before"
  done
  [ "$(find /var/backups/etcd-daily -name 'etcd-*Z.db' | sort | head -n -1)" = "$daily" ]
  ok "each revocation is backed up at once, in one further snapshot"
}

is_archived_after() { # ARCHIVE MILLISECONDS
  [ "$(sed 's/.*"restorable":\([0-9]*\).*/\1/' "$1/active.json")" -gt "$2" ]
}

# The member holds the key "after".
recovers_after_a_wipe() { # [ARCHIVE]
  local advice
  systemctl start etcd-backup
  advice="etcd recover $(newest_backup)"
  if [ -n "${1:-}" ]; then
    advice="etcd recover --archive $1"
    eventually is_archived_after "$1" "$(date +%s%3N)"
  fi
  systemctl stop etcd
  rm -rf /var/lib/etcd/*
  [[ $(bare etcdctl doctor || true) == *"$advice"* ]]
  [[ $(bare etcd recover --yes 2>&1 || true) == *"$advice"* ]]
  bare bash -c "$advice --yes" >/dev/null
  holds after update
  ok "the backups outlast a wipe of /var/lib/etcd, and doctor and recover advise: $advice"
}

is_backed_up_after() { # BACKUP
  unit_is etcd-backup ActiveState inactive && [[ $(newest_backup) > $1 && $(newest_backup) == *.age ]]
}
use_master_key() { # NAME SETTING...
  local before
  before=$(newest_backup)
  etcdutl encryption keygen "/root/$1.key" >/dev/null 2>&1
  install -o etcd -m 600 /dev/stdin "/run/etcd-$1.key" <"/root/$1.key"
  etcd config set "encryption-key=/run/etcd-$1.key" "${@:2}" >/dev/null
  systemctl restart etcd
  eventually is_backed_up_after "$before"
}

backups_follow_encryption() {
  local oldest
  systemctl --quiet enable --now etcd-backup.timer etcd-archive
  use_master_key first
  refused ls /var/backups/etcd-daily/*.db
  eventually etcdctl archive verify --archive /var/lib/etcd-archive --encryption-key /root/first.key
  refused etcdctl archive verify --archive /var/lib/etcd-archive
  ok "turning encryption on encrypts the daily snapshots and the archive, without a further setting"
  use_master_key second encryption-old-keys=/run/etcd-first.key
  etcd config unset encryption-old-keys >/dev/null
  rm /root/first.key /run/etcd-first.key
  oldest=$(find /var/backups/etcd-daily -name '*.age' | sort | head -n 1)
  etcdutl snapshot status "$oldest" --encryption-key /root/second.key >/dev/null
  eventually etcdctl archive verify --archive /var/lib/etcd-archive --encryption-key /root/second.key
  ok "a new master key opens the earlier backups"
}

closes_a_file_with_a_password() {
  install -m 644 /dev/stdin /etc/etcd/backup.conf <<<ETCDCTL_USER=root:secret
  systemctl start etcd-backup || systemctl reset-failed etcd-backup
  [ "$(stat --format=%a /etc/etcd/backup.conf)" = 640 ]
  rm /etc/etcd/backup.conf
  ok "a password in backup.conf is closed to other users"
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
