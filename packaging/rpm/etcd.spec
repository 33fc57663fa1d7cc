# Packs a tree that packaging/build has made: --define "tree FOLDER". The scriptlets are written out,
# as systemd's macros exist neither on Debian, where this is built, nor in one form everywhere.
Name:           etcd
Version:        %{package_version}
Release:        %{package_release}
Summary:        Distributed, fault-tolerant key-value store
License:        Apache-2.0
Group:          System Environment/Daemons
Packager:       The etcd maintainers
Vendor:         The etcd maintainers
Requires(pre):  shadow-utils
Requires(post): systemd
Requires(preun): systemd
Requires(postun): systemd

%description
The etcd server stores small amounts of critical data on one machine, or
replicates the data with Raft, and serves etcd's v3 API
with mutual TLS. etcdctl is the client; etcdutl works on data files. Existing
clients and scripts for etcd 3.5 to 3.7 work unchanged.

%prep

%build

%install
rm -rf %{buildroot}
cp -a %{tree} %{buildroot}
cd %{buildroot}
# What may be missing or has a name of its own is listed here; the rest stands below.
find usr/share -type f -path '*completion*' -printf '/%%p\n' -o -type f -path '*/zsh/*' -printf '/%%p\n' >%{_topdir}/completions
find usr/share/doc/etcd -type d -printf '%%%%dir /%%p\n' >>%{_topdir}/completions
find usr/share/doc -type f -printf '%%%%doc /%%p\n' >>%{_topdir}/completions

%files -f %{_topdir}/completions
%defattr(-,root,root,-)
/usr/bin/etcd
/usr/bin/etcdctl
/usr/bin/etcdutl
%{_unitdir}/etcd.service
%{_unitdir}/etcd-setup@.service
%{_unitdir}/etcd-pki.service
%{_unitdir}/etcd-issuer.service
%{_unitdir}/etcd-renew.service
%{_unitdir}/etcd-renew.timer
%{_unitdir}/etcd-applications.service
%{_unitdir}/etcd-applications.timer
%{_unitdir}/etcd-archive.service
%{_unitdir}/etcd-backup.service
%{_unitdir}/etcd-backup.timer
%{_unitdir}/etcd-backup-first.timer
%{_unitdir}/etcd-backup-key.path
%{_unitdir}/etcd-backup-trust.path
%{_unitdir}/etcd-discovery.service
/usr/lib/systemd/system-generators/etcd-generator
/usr/lib/systemd/system-preset/90-etcd.preset
%dir /usr/lib/etcd
/usr/lib/etcd/prepare-backups
/usr/lib/etcd/prepare-timers
/usr/lib/etcd/replace-go-etcd
/usr/lib/sysusers.d/etcd.conf
/usr/lib/firewalld/services/etcd.xml
/usr/share/man/man1/etcd.1.gz
/usr/share/man/man1/etcd-cert.1.gz
/usr/share/man/man1/etcdctl.1.gz
/usr/share/man/man1/etcdutl.1.gz
/usr/share/man/man8/etcd.8.gz
%dir /etc/etcd
%config(noreplace) /etc/etcd/etcd.conf
%attr(0700,etcd,etcd) %dir /etc/etcd/pki
%attr(0700,etcd,etcd) %dir /var/lib/etcd
%attr(0700,etcd,etcd) %dir /var/lib/etcd-archive
%attr(0700,etcd,etcd) %dir /var/log/etcd
%attr(0700,etcd-issuer,etcd-issuer) %dir /etc/etcd/pki-issuer
%attr(0700,etcd-issuer,etcd-issuer) %dir /var/log/etcd-issuer

%pre
# CentOS 7's Go etcd has this package's name, so any yum update comes here, and this program cannot join its cluster.
# When this scriptlet fails, rpm leaves the old package as it is.
. packaging/lib/other-etcd.sh
refuse_old_release

# No file of this package is installed yet, but the process that installs it has the package open.
unpack_program() {
  for file in /proc/$PPID/fd/*; do
    [ -f "$file" ] || continue
    rpm2cpio "$file" 2>/dev/null | cpio --quiet -i --to-stdout ./usr/bin/etcd >"$program" 2>/dev/null
    [ "$(sha256sum <"$program")" = "%(sha256sum <%{tree}/usr/bin/etcd)" ] && chmod 700 "$program" && return
  done
  echo "etcd: cannot unpack the new binary in order to check this machine; that needs rpm2cpio and cpio: yum install cpio"
  return 1
}
passes_preflight() (
  # /tmp may forbid programs. No scriptlet deletes a file: this one is emptied, and goes at the next boot.
  program=$(mktemp /run/etcd-preflight.XXXXXX) || exit
  trap ': >"$program"' EXIT
  unpack_program || exit
  # With a setting of its own, it would not check the service.
  for name in $(env | sed -n 's/^\(ETCD_[A-Z0-9_]*\)=.*/\1/p'); do unset "$name"; done
  # Beside a configuration file, a variable that refuses the start does no harm: replace-go-etcd drops it.
  settings=$("$program" config show 2>&1) || case $settings in
  *"note: loaded server configuration from "*) ;;
  *) echo "$settings"; exit 1 ;;
  esac
  case $settings in
  *"ExecStart runs another program"*) echo "etcd: etcd.service starts a script, whose flags are unknown"; exit 1 ;;
  esac
  # As for the Go etcd, nothing will count beside a configuration file.
  file=$(echo "$settings" | sed -n 's/^note: loaded server configuration from //p')
  [ -z "$file" ] || cd "$(echo "$settings" | sed -n 's/^note: .*; relative paths begin at //p')" || exit
  report=$("$program" preflight ${file:+"--config-file=$file"})
  status=$?
  case $report in
  *"holds no data of the Go etcd, but a store of this program"*) exit 0 ;;
  # Without data there is nothing to convert, and the package starts nothing. But an etcd that runs has data somewhere.
  *"holds no data of the Go etcd"*) [ -n "$runs$(go_data)" ] || exit 0 ;;
  esac
  echo "$report"
  exit "$status"
)

# The argument counts the packages of this name, this one included.
verb=install theirs=
if [ $1 -gt 1 ]; then
  verb=update
  is_our_unit %{_unitdir}/etcd.service || theirs=yes
fi
find_other_etcd "$theirs"
case $other:${REPLACE_GO_ETCD:-} in
:* | *:unchecked | remains:yes | remains:later) ;;
member:yes)
  passes_preflight >&2 || refuse "$found, and \`etcd preflight\` has not passed" <<'TEXT'
Fix the problems that the check reports: see docs/migrate/from-etcd.md. REPLACE_GO_ETCD=unchecked skips the check.
TEXT
  ;;
member:*)
  refuse "$found" <<TEXT
This package is etcd in Rust, which cannot share a cluster with the Go etcd. To migrate with the same settings and data:
  REPLACE_GO_ETCD=yes yum $verb etcd
First read docs/migrate/from-etcd.md, "Replace the distribution's package".
To keep the other etcd and update everything else: yum update --exclude=etcd
TEXT
  ;;
*)
  refuse "$found" <<TEXT
To install the package, start nothing and leave the data as it is:
  REPLACE_GO_ETCD=later yum $verb etcd
First read docs/migrate/from-etcd.md, "Replace the distribution's package".
TEXT
  ;;
esac

# Without these users, rpm would give their directories to root.
getent group etcd >/dev/null || groupadd -r etcd || exit 1
getent passwd etcd >/dev/null ||
  useradd -r -g etcd -d /var/lib/etcd -s /sbin/nologin -c "etcd key-value store" etcd || exit 1
getent group etcd-issuer >/dev/null || groupadd -r etcd-issuer || exit 1
getent passwd etcd-issuer >/dev/null ||
  useradd -r -g etcd-issuer -d / -s /sbin/nologin -c "etcd certificate issuer" etcd-issuer || exit 1

# What the next scriptlet needs: the version that is replaced, and owners and modes that rpm is about to reset. Under a
# unit of the administrator's, or with the data of another etcd, these directories may be another user's.
old=
if [ "$other" = member ]; then
  file=/usr/bin/etcd
  [ -z "$process" ] || file=$process/exe
  old=$(timeout 10 env -i "$file" --version 2>/dev/null </dev/null | sed -n 's/^etcd Version: //p')
  old=${old:-unknown}
fi
mkdir -p /run/etcd-package && echo "$old" >/run/etcd-package/replaced || exit 1
if [ -n "$other" ] || [ "${unit:-%{_unitdir}/etcd.service}" != %{_unitdir}/etcd.service ] || displaces_unit; then
  for directory in /var/lib/etcd /var/log/etcd /etc/etcd/pki; do
    [ ! -e $directory ] || stat -L -c '%%a %%u:%%g %%n' $directory || exit 1
  done
fi >/run/etcd-package/directories || exit 1
keep_unit
# rpm replaces the other package's file if it was never edited.
if [ -n "$theirs" ] && [ -e /etc/etcd/etcd.conf ]; then
  cp -a /etc/etcd/etcd.conf /etc/etcd/etcd.conf.go-etcd || exit 1
fi
exit 0

%post
if [ -e /etc/etcd/etcd.conf.go-etcd ]; then mv /etc/etcd/etcd.conf.go-etcd /etc/etcd/etcd.conf || exit 1; fi
own_unit=
for directory in /etc /run /usr/local/lib; do
  [ ! -e $directory/systemd/system/etcd.service ] || own_unit=yes
done
if old=$(cat /run/etcd-package/replaced 2>/dev/null); then
  while read -r mode owner directory; do
    chown "$owner" "$directory" && chmod "$mode" "$directory" || exit 1
  done </run/etcd-package/directories || exit 1
elif [ -n "$own_unit" ]; then
  cat >&2 <<'TEXT'
etcd: NOT STARTED, because /run/etcd-package is missing. That file records whether this package has replaced another etcd.
Check the owners of /var/lib/etcd, /var/log/etcd and /etc/etcd/pki. If the package replaced another etcd, run:
  /usr/lib/etcd/replace-go-etcd
TEXT
  exit 1
fi
/usr/lib/etcd/prepare-backups || :
if [ -n "$old" ]; then
  /usr/lib/etcd/replace-go-etcd "$old" checked
  exit
fi
# The package's preset leaves the service disabled, unless one of the administrator's enables it. It would also disable
# a service that the administrator had before.
if [ $1 -eq 1 ]; then
  [ -n "$own_unit" ] || systemctl preset etcd.service >/dev/null 2>&1 || :
  /usr/lib/etcd/prepare-timers new
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload >/dev/null 2>&1 || :
fi
# After a reboot, nothing else would know of a member that a shell has started.
/usr/bin/etcd config survey || :
for database in /var/lib/etcd/member/snap/db /var/lib/etcd/*/member/snap/db; do
  [ ! -f "$database" ] ||
    echo "etcd: found data of the Go etcd in ${database%%/member/*}; etcd converts the data when you start it with the same settings"
done

%preun
. packaging/lib/own-unit.sh
if [ $1 -eq 0 ]; then
  # The archive and the timers of backups and applications stay enabled: after a reinstallation nobody would miss
  # them in time.
  systemctl --no-reload disable etcd-discovery.service etcd-renew.timer >/dev/null 2>&1 || :
  if ! has_own_unit; then
    systemctl --no-reload disable etcd.service >/dev/null 2>&1 || :
  elif [ -e /etc/etcd/etcd.conf ]; then
    # The administrator's unit may read this file, which rpm is about to rename or delete.
    cp -a /etc/etcd/etcd.conf /etc/etcd/etcd.conf.kept || exit 1
  fi
  if [ -d /run/systemd/system ]; then
    systemctl stop etcd-archive.service etcd-backup.timer etcd-discovery.service etcd-renew.timer \
      etcd-applications.timer >/dev/null 2>&1 || :
    if depends_on_package; then systemctl stop etcd.service >/dev/null 2>&1 || :; fi
    systemctl stop etcd-issuer.service etcd-pki.service >/dev/null 2>&1 || :
  fi
fi

%postun
if [ $1 -eq 0 ] && [ -e /etc/etcd/etcd.conf.kept ]; then mv /etc/etcd/etcd.conf.kept /etc/etcd/etcd.conf || :; fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload >/dev/null 2>&1 || :
  # Whoever upgrades one host after the other counts on this one to serve again; but without a quorum that
  # may take for ever, with the lock of rpm held.
  if [ $1 -ge 1 ]; then
    timeout 20 systemctl try-restart etcd.service etcd-issuer.service etcd-discovery.service >/dev/null 2>&1 || :
    # A restart would discard what the agent has buffered. On this signal it uploads that first, and then ends.
    systemctl kill --signal=HUP etcd-archive.service >/dev/null 2>&1 || :
  fi
fi
# Data, certificates and the users that own them stay when the package goes.

%changelog
* %{package_date} The etcd maintainers <maintainers@etcd.invalid> - %{version}-%{release}
- CHANGELOG.md tells what is new.
