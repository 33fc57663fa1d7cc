# Tells an etcd.service of the administrator's from the package's. The build puts this file into the scriptlets that
# remove a package.
# shellcheck shell=sh

# Whether a unit of the administrator's hides the package's.
has_own_unit() {
  for file in /etc/systemd/system/etcd.service /run/systemd/system/etcd.service /usr/local/lib/systemd/system/etcd.service; do
    if [ -f "$file" ] && ! [ "$file" -ef /usr/lib/systemd/system/etcd.service ]; then return 0; fi
  done
  return 1
}

# Whether etcd.service loses its unit or its running program with the package.
depends_on_package() {
  has_own_unit || return 0
  groups=$(grep -lsE '/etcd\.service(/|$)' /proc/[0-9]*/cgroup) || :
  for group in $groups; do
    if [ "${group%/*}/exe" -ef /usr/bin/etcd ]; then return 0; fi
    # The service has not been restarted since an upgrade.
    case $(readlink "${group%/*}/exe") in /usr/bin/etcd*' (deleted)') return 0 ;; esac
  done
  return 1
}
