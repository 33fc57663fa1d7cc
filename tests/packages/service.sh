# A real systemd boots in a container, and guest.sh asks it for what the manual promises.
# shellcheck shell=bash

copy_guest_scripts() { # ROOT
  local script
  rm -rf "$1/guest"
  mkdir -p "$1/guest/transcripts"
  cp -r "$here"/{guest*.sh,play.sh,../support/waiting.sh,../manual/transcript.sh} "$blocks" "$1/guest/"
  # CentOS has them, since yum needs them.
  cp /usr/bin/rpm2cpio "$(command -v cpio)" "$1/usr/bin/"
  for script in POSTIN PREUN POSTUN; do rpm -qp --qf "%{$script}" "$rpm" >"$1/guest/$script" 2>/dev/null; done
}

boot() { # ROOT PART OPTION-OF-SYSTEMD-NSPAWN...
  local root=$1 part=$2 code=0 group=$job_group/$2
  copy_guest_scripts "$root"
  cat >"$root/etc/systemd/system/guest.service" <<UNIT
[Unit]
After=multi-user.target
[Service]
Type=oneshot
TimeoutStartSec=840
Environment=LIFE=${LIFE:-}
ExecStart=/bin/bash /guest/guest.sh $part
StandardOutput=append:/guest/log
StandardError=append:/guest/log
ExecStopPost=/bin/systemctl --no-block poweroff
[Install]
WantedBy=graphical.target
UNIT
  mkdir -p "$root/etc/systemd/system/graphical.target.wants"
  ln -sfn ../guest.service "$root/etc/systemd/system/graphical.target.wants/guest.service"
  (container "$group" --directory="$root" --boot --private-network --bind-ro="$first:/srv/etcd" \
    --bind-ro="$second:/srv/next" "${@:3}") >"$work/$part.console" 2>&1 || code=$?
  remove_groups "$group"
  tar -C "$root/guest/transcripts" -c . | tar -C "$transcripts" -x
  sed 's/^/    /' "$root/guest/log" || true
  [[ -e $root/guest/passed ]] ||
    fail "$part in a booted system (systemd-nspawn ended with $code)"$'\n'"$(tail -n 30 "$work/$part.console")"
  say "ok: $part in a booted system"
}

# A new machine, booted once for each part.
boot_new() { # FOLDER-OF-THEIR-PACKAGES PART...
  local root=$work/$2-root part
  cp -a "$base" "$root"
  for part in "${@:2}"; do boot "$root" "$part" ${1:+"--bind-ro=$1:/srv/theirs"}; done
  rm -rf --one-file-system "$root"
}

serve_from_rpm() {
  boot "$work/rpm-root" rpm
  boot "$work/rpm-root" rpm-again
}
serve_from_deb() {
  local root=$work/deb-root
  cp -a "$base" "$root"
  boot "$root" deb
  # It becomes an image. Like Debian's own, it has no preset that disables everything.
  rm -f "$root"/{etc,var/lib/dbus}/machine-id "$root/etc/systemd/system-preset/99-default-disable.preset"
  printf '%s\n' '[Service]' ExecStart=/bin/true '[Install]' WantedBy=multi-user.target \
    >"$root/etc/systemd/system/etcd-foreign.service"
  boot "$root" deb-again
  rm -rf --one-file-system "$root"
}
serve_the_manual() { boot_new "" manual; }
serve_after_debian() { boot_new "$debian_etcd" go-deb go-deb-again; }
serve_after_centos() {
  if ! fetched "$centos_etcd"; then
    skipped "yum update beside a running etcd 3.3.11, which micromamba fetches"
    return
  fi
  boot_new "$work/stand-ins/RPMS" go-rpm
}
meet_other_etcds() {
  boot_new "$debian_etcd" guards-deb
  if ! fetched "$centos_etcd"; then
    skipped "the guards of the rpm beside etcd 3.3.11, which micromamba fetches"
    return
  fi
  boot_new "$work/stand-ins/RPMS" guards-rpm
}
