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
%{_unitdir}/etcd-archive.service
%{_unitdir}/etcd-backup.service
%{_unitdir}/etcd-backup.timer
%{_unitdir}/etcd-discovery.service
/usr/lib/systemd/system-generators/etcd-generator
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
# CentOS 7's Go etcd has this package's name, so any yum update comes here. This program cannot open its data or join
# its cluster. When this scriptlet fails, rpm leaves the old package as it is.
pid=0
if [ -d /run/systemd/system ]; then
  pid=$(systemctl show --property MainPID etcd.service 2>/dev/null | cut -d= -f2)
fi
# Every Go program has a section of this name.
if grep -qsF .gopclntab /usr/bin/etcd "/proc/$pid/exe"; then
  cat >&2 <<'TEXT'
etcd: not installed, because this machine has the Go etcd, which stays as it is.
This package is another program: it cannot open that data or join that cluster. To move to it:
  1. save its settings, then: systemctl stop etcd
  2. yum remove etcd && yum install etcd
  3. etcdutl import --from OLD-DATA-DIR --data-dir NEW-DATA-DIR, and set ETCD_DATA_DIR
docs/backup.md, "Replace the distribution's package", has every command.
To keep the Go etcd and update everything else: yum update --exclude=etcd
TEXT
  exit 1
fi
getent group etcd >/dev/null || groupadd -r etcd
getent passwd etcd >/dev/null ||
  useradd -r -g etcd -d /var/lib/etcd -s /sbin/nologin -c "etcd key-value store" etcd
getent group etcd-issuer >/dev/null || groupadd -r etcd-issuer
getent passwd etcd-issuer >/dev/null ||
  useradd -r -g etcd-issuer -d / -s /sbin/nologin -c "etcd certificate issuer" etcd-issuer
exit 0

%post
# The system's presets decide whether the service is enabled; CentOS's leave it disabled.
if [ $1 -eq 1 ]; then
  systemctl preset etcd.service >/dev/null 2>&1 || :
fi
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload >/dev/null 2>&1 || :
fi
for database in /var/lib/etcd/member/snap/db /var/lib/etcd/*/member/snap/db; do
  [ ! -f "$database" ] ||
    echo "etcd: found data of the Go etcd; to serve it: etcdutl import --from ${database%%/member/*} --data-dir NEW"
done

%preun
if [ $1 -eq 0 ]; then
  systemctl --no-reload disable etcd.service etcd-archive.service etcd-backup.timer etcd-discovery.service \
    etcd-renew.timer >/dev/null 2>&1 || :
  if [ -d /run/systemd/system ]; then
    systemctl stop etcd-archive.service etcd-backup.timer etcd-discovery.service etcd.service \
      etcd-issuer.service etcd-pki.service etcd-renew.timer >/dev/null 2>&1 || :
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
