# Stands in for CentOS 7's package: its name, version, paths and kind of unit, around the real etcd 3.3.11.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _binary_payload w0.gzdio
%global _build_id_links none
Name:        etcd
Version:     3.3.11
Release:     2.el7
Summary:     The Go etcd
License:     Apache-2.0
AutoReqProv: no

%description
A stand-in for tests.

%install
install -D -t %{buildroot}/usr/bin %{programs}/etcd %{programs}/etcdctl
# CentOS builds with -buildmode pie, where this section has another name.
LC_ALL=C sed -i 's/\.gopclntab/.relro.tab/g' %{buildroot}/usr/bin/etcd %{buildroot}/usr/bin/etcdctl
mkdir -p %{buildroot}/etc/etcd %{buildroot}/var/lib/etcd %{buildroot}/usr/lib/systemd/system
cat >%{buildroot}/etc/etcd/etcd.conf <<'TEXT'
ETCD_DATA_DIR="/var/lib/etcd/default.etcd"
ETCD_LISTEN_CLIENT_URLS="http://localhost:2379"
ETCD_NAME="default"
ETCD_ADVERTISE_CLIENT_URLS="http://localhost:2379"
TEXT
cat >%{buildroot}/usr/lib/systemd/system/etcd.service <<'TEXT'
[Service]
Type=notify
User=etcd
WorkingDirectory=/var/lib/etcd/
EnvironmentFile=-/etc/etcd/etcd.conf
ExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd --name=\"${ETCD_NAME}\" --data-dir=\"${ETCD_DATA_DIR}\" --listen-client-urls=\"${ETCD_LISTEN_CLIENT_URLS}\""
Restart=on-failure
[Install]
WantedBy=multi-user.target
TEXT

%files
/usr/bin/etcd
/usr/bin/etcdctl
/usr/lib/systemd/system/etcd.service
%dir /etc/etcd
%config(noreplace) /etc/etcd/etcd.conf
%attr(0755,etcd,etcd) %dir /var/lib/etcd

%pre
getent group etcd >/dev/null || groupadd -r etcd
getent passwd etcd >/dev/null || useradd -r -g etcd -d /var/lib/etcd -s /sbin/nologin etcd

%preun
if [ $1 -eq 0 ]; then
  systemctl --no-reload disable etcd.service || :
  systemctl stop etcd.service || :
fi

%postun
systemctl daemon-reload || :
