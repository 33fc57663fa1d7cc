# An earlier release may run on files in its unit's private /tmp, which the restart after an upgrade would delete.
# Only the first scriptlet can prevent that: rpm leaves the restart to a scriptlet of the old package.
# The build puts this file after other-etcd.sh, whose function refuse it calls.
# shellcheck shell=sh

# A store, a WAL, an archive, a member file, a CA or an audit log.
holds_lasting_files() { # DIRECTORY
  [ -n "$(find "$1" -name member -o -name STORE -o -name format -o -name member.json -o -name client-ca.key)" ] ||
    grep -rqs '^{"seq":' "$1"
}

refuse_data_in_private_tmp() {
  [ -d /run/systemd/system ] || return 0
  boot=$(tr -d - </proc/sys/kernel/random/boot_id) || return 0
  for service in etcd etcd-archive etcd-discovery etcd-issuer; do
    moves='' places=''
    prefix=systemd-private-$boot-$service.service
    for private in "/tmp/$prefix"-?????? "/var/tmp/$prefix"-??????; do
      # Anybody can make a directory of this name.
      [ -n "$(find "$private" -maxdepth 0 -type d -user root 2>/dev/null)" ] || continue
      holds_lasting_files "$private" || continue
      moves="${moves}mv -T $private ${private%/*}/$service.kept && "
      places="${places:+$places and }${private%/*}/$service.kept/tmp"
    done
    [ -z "$moves" ] || refuse "$service.service has data in a private temporary directory, which a restart would delete" <<TEXT
systemd deletes that directory (PrivateTmp) at every stop. To stop the service and keep its files, run:
  ${moves}systemctl stop $service
The files are then in $places. Move them to one of the service's own directories, such as
/var/lib/etcd for a data directory. Change the service's settings to match, start it, and install the package again.
TEXT
  done
}
