# Packs a tree that packaging/build has made: --define "tree FOLDER". The scriptlets are written out,
# as systemd's macros exist neither on Debian, where this is built, nor in one form everywhere.
Name:           etcd
Version:        %{package_version}
Release:        %{package_release}
Summary:        Key-value store that a cluster keeps through the loss of members
License:        Apache-2.0
Group:          System Environment/Daemons
Packager:       The etcd maintainers
Vendor:         The etcd maintainers
Requires(pre):  shadow-utils
Requires(post): systemd
Requires(preun): systemd
Requires(postun): systemd

%description
The daemon etcd keeps small amounts of data that must not get lost on one
machine or on several that agree by Raft, and serves them by etcd's v3 API,
with mutual TLS. etcdctl speaks to it, etcdutl works on its files. Existing
clients and scripts for etcd 3.5 to 3.7 work unchanged.

%prep

%build

%install
rm -rf %{buildroot}
cp -a %{tree} %{buildroot}
cd %{buildroot}
# What may be missing or has a name of its own is listed here; the rest stands below.
find usr/share -type f -path '*completion*' -printf '/%%p\n' -o -type f -path '*/zsh/*' -printf '/%%p\n' >%{_topdir}/completions
find usr/share/doc -type f -printf '%%%%doc /%%p\n' >>%{_topdir}/completions

%files -f %{_topdir}/completions
%defattr(-,root,root,-)
/usr/bin/etcd
/usr/bin/etcdctl
/usr/bin/etcdutl
%{_unitdir}/etcd.service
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
%{_unitdir}/etcd-discovery.service
/usr/lib/systemd/system-generators/etcd-generator
%dir /usr/lib/etcd
/usr/lib/etcd/prepare-timers
/usr/lib/etcd/replace-go-etcd
/usr/lib/sysusers.d/etcd.conf
/usr/lib/firewalld/services/etcd.xml
/usr/share/man/man1/etcd.1.gz
/usr/share/man/man1/etcd-cert.1.gz
/usr/share/man/man1/etcdctl.1.gz
/usr/share/man/man1/etcdutl.1.gz
/usr/share/man/man8/etcd.8.gz
%dir /usr/share/doc/etcd
%dir /usr/share/doc/etcd/docs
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
pid=0
if [ -d /run/systemd/system ]; then
  pid=$(systemctl show --property MainPID etcd.service 2>/dev/null | cut -d= -f2)
fi
# Every Go program has a section of this name.
is_go() { grep -qsF .gopclntab "$@"; }
# No file of this package is installed yet, but the process that installs it has the package open.
unpack_program() {
  for file in /proc/$PPID/fd/*; do
    [ -f "$file" ] || continue
    rpm2cpio "$file" 2>/dev/null | cpio --quiet -i --to-stdout ./usr/bin/etcd >"$program" 2>/dev/null
    [ "$(sha256sum <"$program")" = "%(sha256sum <%{tree}/usr/bin/etcd)" ] && chmod 700 "$program" && return
  done
  echo "etcd: cannot unpack the new program in order to check this machine; that needs rpm2cpio and cpio: yum install cpio"
  return 1
}
passes_preflight() (
  # /tmp may forbid programs. No scriptlet deletes a file: this one is emptied, and goes at the next boot.
  program=$(mktemp /run/etcd-preflight.XXXXXX) || exit
  trap ': >"$program"' EXIT
  unpack_program || exit
  # With a setting of its own, it would not check the service.
  for name in $(env | sed -n 's/^\(ETCD_[A-Z0-9_]*\)=.*/\1/p'); do unset "$name"; done
  # As for the Go etcd, nothing will count beside a configuration file.
  settings=$("$program" config show 2>&1)
  file=$(echo "$settings" | sed -n 's/^note: loaded server configuration from //p')
  [ -z "$file" ] || cd "$(echo "$settings" | sed -n 's/^note: .*; relative paths begin at //p')" || exit
  report=$("$program" preflight ${file:+"--config-file=$file"})
  status=$?
  # Without data there is nothing to convert, and the package starts nothing.
  case $report in *"holds no data of the Go etcd"*) exit 0 ;; esac
  echo "$report"
  exit "$status"
)
unit=/etc/systemd/system/etcd.service
old=
if is_go "/proc/$pid/exe" && [ "$(readlink "/proc/$pid/exe" | sed 's/ (deleted)$//')" != /usr/bin/etcd ]; then
  cat >&2 <<TEXT
etcd: not installed, because this machine has the Go etcd, which stays as it is.
etcd.service runs $(readlink "/proc/$pid/exe"), which this package would not replace. Exchange that program instead:
docs/moving-in.md has the steps.
TEXT
  exit 1
elif is_go /usr/bin/etcd "/proc/$pid/exe"; then
  if [ "${REPLACE_GO_ETCD:-}" != yes ] && [ "${REPLACE_GO_ETCD:-}" != unchecked ]; then
    cat >&2 <<'TEXT'
etcd: not installed, because this machine has the Go etcd, which stays as it is.
This package is another program, and a cluster runs only one of the two. To move to it, with the same settings and data:
  REPLACE_GO_ETCD=yes yum update etcd
First read docs/moving-in.md, "Replace the distribution's package".
To keep the Go etcd and update everything else: yum update --exclude=etcd
TEXT
    exit 1
  fi
  if [ "$REPLACE_GO_ETCD" = yes ] && ! passes_preflight >&2; then
    cat >&2 <<'TEXT'
etcd: not installed, because this machine has the Go etcd, which stays as it is, and `etcd preflight` has not passed.
Resolve what it refuses: see docs/moving-in.md. REPLACE_GO_ETCD=unchecked skips the check.
TEXT
    exit 1
  fi
  old=$(env -i /usr/bin/etcd --version | sed -n 's/^etcd Version: //p')
  old=${old:-unknown}
  # The old unit goes on as the administrator's, so that no default of ours applies to its member.
  if [ ! -e $unit ] && [ -e %{_unitdir}/etcd.service ]; then cp %{_unitdir}/etcd.service $unit || exit 1; fi
  # rpm replaces this file if it was never edited.
  if [ -e /etc/etcd/etcd.conf ]; then cp -a /etc/etcd/etcd.conf /etc/etcd/etcd.conf.go-etcd || exit 1; fi
fi
# What the next scriptlet needs: the version that is replaced, and owners and modes that rpm is about to reset. Under a
# unit of the administrator's, these directories may be another user's.
mkdir -p /run/etcd-package
echo "$old" >/run/etcd-package/replaced
if [ -e $unit ]; then
  stat -L -c '%%a %%u:%%g %%n' /var/lib/etcd /var/log/etcd /etc/etcd/pki 2>/dev/null
fi >/run/etcd-package/directories
getent group etcd >/dev/null || groupadd -r etcd
getent passwd etcd >/dev/null ||
  useradd -r -g etcd -d /var/lib/etcd -s /sbin/nologin -c "etcd key-value store" etcd
getent group etcd-issuer >/dev/null || groupadd -r etcd-issuer
getent passwd etcd-issuer >/dev/null ||
  useradd -r -g etcd-issuer -d / -s /sbin/nologin -c "etcd certificate issuer" etcd-issuer
exit 0

%post
old=$(cat /run/etcd-package/replaced)
while read -r mode owner directory; do
  chown "$owner" "$directory" && chmod "$mode" "$directory"
done </run/etcd-package/directories
if [ -n "$old" ]; then
  if [ -e /etc/etcd/etcd.conf.go-etcd ]; then mv /etc/etcd/etcd.conf.go-etcd /etc/etcd/etcd.conf; fi
  /usr/lib/etcd/replace-go-etcd "$old"
  exit
fi
# The system's presets decide whether the service is enabled; CentOS's leave it disabled.
if [ $1 -eq 1 ]; then
  systemctl preset etcd.service >/dev/null 2>&1 || :
  /usr/lib/etcd/prepare-timers new
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload >/dev/null 2>&1 || :
fi
for database in /var/lib/etcd/member/snap/db /var/lib/etcd/*/member/snap/db; do
  [ ! -f "$database" ] ||
    echo "etcd: found data of the Go etcd in ${database%%/member/*}; a start with its settings converts it"
done

%preun
if [ $1 -eq 0 ]; then
  # The timers of backups and applications stay enabled: after a reinstallation nobody would miss them in time.
  systemctl --no-reload disable etcd.service etcd-archive.service etcd-discovery.service etcd-renew.timer \
    >/dev/null 2>&1 || :
  if [ -d /run/systemd/system ]; then
    systemctl stop etcd-archive.service etcd-backup.timer etcd-discovery.service etcd.service \
      etcd-issuer.service etcd-pki.service etcd-renew.timer etcd-applications.timer >/dev/null 2>&1 || :
  fi
fi

%postun
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload >/dev/null 2>&1 || :
  # Whoever upgrades one host after the other counts on this one to serve again; but without a quorum that
  # may take for ever, with the lock of rpm held.
  if [ $1 -ge 1 ]; then
    timeout 20 systemctl try-restart etcd.service etcd-issuer.service etcd-discovery.service etcd-archive.service \
      >/dev/null 2>&1 || :
  fi
fi
# Data, certificates and the users that own them stay when the package goes.

%changelog
* %{package_date} The etcd maintainers <maintainers@etcd.invalid> - %{version}-%{release}
- CHANGELOG.md tells what is new.
