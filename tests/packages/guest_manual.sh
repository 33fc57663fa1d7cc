# Part of guest.sh: every block of the manual that is marked `sh host`, page by page on a default installation.
# shellcheck shell=bash

play() { bash /guest/play.sh "$1" >/dev/null; }

# README's line, in a checkout that has built the packages twice.
installs_as_readme_says() {
  mkdir -p /root/target
  ln -s /srv/next /root/target/packages
  play /guest/blocks/readme-apt
  etcd --version | grep 'etcd in Rust' >/dev/null
  cp -a /etc/etcd /guest/etc-etcd
  ok "README's line installs this program"
}

back_to_installed() {
  systemctl disable --quiet --now etcd-archive etcd
  # The next page must not wait for a backup of this installation.
  systemctl stop etcd-backup.service
  # Starts in quick succession are this test's, not a reader's.
  systemctl reset-failed
  if [ -L /var/lib/etcd ]; then rm /var/lib/etcd && mv /srv/etcd-data /var/lib/etcd; fi
  rm -rf /etc/etcd /etc/systemd/system/etcd.service.d
  systemctl daemon-reload
  cp -a /guest/etc-etcd /etc/etcd
  find /var/lib/etcd /var/lib/etcd-archive -mindepth 1 -delete
  rm -rf /var/backups/etcd-daily
}

# After every block the service serves as before, and nothing of its files is another user's.
is_sound_after() { # BLOCK
  is ActiveState active
  [ "$(stat -c %U "/proc/$(shows MainPID)")" = etcd ]
  diff /dev/null <(find /var/lib/etcd/ -not -user etcd)
  [ "$(bare etcdctl put after "$1")" = OK ]
  if grep --quiet 'snapshot restore' "$1"; then
    # The data is that of the snapshot again.
    holds saved no
  elif grep --quiet 'member.json' "$1"; then
    holds first ""
    return
  fi
  holds first start
  if grep --quiet 'snapshot save' "$1"; then etcdctl put saved yes >/dev/null; fi
}

plays_the_manual() {
  local page block
  installs_as_readme_says
  for page in /guest/blocks/host/*; do
    play /guest/blocks/start
    etcdctl put first start >/dev/null
    etcdctl put saved no >/dev/null
    for block in "$page"/*-host; do
      play "$block"
      is_sound_after "$block"
      ok "${block#/guest/blocks/host/}: $(head -n 1 "$block" | cut -c 1-70)"
    done
    # What the page has changed holds at the next start, too.
    systemctl reset-failed
    systemctl restart etcd
    holds after "$block"
    back_to_installed
  done
}
