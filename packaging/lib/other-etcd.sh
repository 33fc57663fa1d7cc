# Finds an etcd that the package must not replace unasked. Whatever is not provably one of our releases counts as one.
# The build puts this file into the first scriptlet of each package, which runs before any of its files is there.
# shellcheck shell=sh disable=SC2034 # those two read the variables

kept_unit=/etc/systemd/system/etcd.service

is_program() { [ -f "$1" ] && head -c 4 "$1" | grep -q ELF; }
# Every release prints these words for --version. The file is not run: a script might start a server, whatever its flags.
is_our_program() { is_program "$1" && LC_ALL=C grep -qF 'etcd in Rust' "$1"; }
# The unit of every release wants this timer.
is_our_unit() { grep -qsF etcd-renew.timer "$1"; }

refuse() { # REASON, and the advice on standard input
  {
    echo "etcd: not installed, because $1."
    cat
  } >&2
  exit 1
}

# Members before 1.0.2 cannot share a cluster with this one. A program that does not run is replaced, to repair it.
refuse_old_release() {
  is_our_program /usr/bin/etcd || return 0
  installed=$(timeout 10 env -i /usr/bin/etcd --version 2>/dev/null </dev/null | sed -n 's/^.*etcd in Rust \([0-9.]*\).*/\1/p')
  case $installed in
  0.* | 1.0.[01])
    refuse "/usr/bin/etcd is release $installed, which this package cannot upgrade" <<'TEXT'
Upgrade every member of the cluster to 1.0.2 first, and then install this package. CHANGELOG.md says how.
TEXT
    ;;
  esac
}

# Sets $unit to the file of etcd.service, and $starts to the program that it starts. Both may be empty.
# It reads the files, because systemd may not run, or not respond.
read_unit() {
  unit=
  set -- /etc /run /usr/local/lib /usr/lib /lib
  for directory; do
    if [ -z "$unit" ] && [ -f "$directory/systemd/system/etcd.service" ]; then
      unit=$directory/systemd/system/etcd.service
    fi
  done
  words=$(
    {
      if [ -n "$unit" ]; then echo "$unit"; fi
      # Drop-ins apply in the order of their names. Of two with the same name, the earlier directory wins.
      for directory; do
        for file in "$directory"/systemd/system/etcd.service.d/*.conf; do
          if [ -e "$file" ]; then echo "${file##*/}$file"; fi
        done
      done | LC_ALL=C sort -s -u -t / -k 1,1 | sed 's|^[^/]*||'
    } | while read -r file; do grep -v '^[[:space:]]*[#;]' "$file" || :; done | tr -d '\r' |
      sed -e :join -e '/\\$/{N;s/\\\n/ /;b join' -e '}' |
      sed -n 's/^[[:space:]]*ExecStart[[:space:]]*=[-@+!:"[:space:]]*//p' | tail -n 1 | tr -s "\"' \t" '\n'
  )
  starts=$(echo "$words" | head -n 1)
  # CentOS's unit starts etcd through a shell.
  case $starts in
  */sh | */bash) starts=$(echo "$words" | sed 1d | grep -m 1 -vE '^-|=|^exec$|^$' || echo "$starts") ;;
  esac
  if [ "$starts" = /bin/etcd ]; then starts=/usr/bin/etcd; fi
}

# Sets $runs to the program of a process in etcd.service that is, or may be, another etcd, and $process to its
# directory in /proc. It looks at every process of the service, since the first may be a script.
read_processes() {
  runs='' process='' runs_ours='' unknown=''
  [ -d /run/systemd/system ] || return 0
  namespace=$(readlink /proc/self/ns/pid) || [ -e /proc/self/cgroup ] ||
    refuse "the package cannot tell what etcd.service runs" <<'TEXT'
Mount /proc, and install the package again.
TEXT
  groups=$(grep -lsE '/etcd\.service(/|$)' /proc/[0-9]*/cgroup) || :
  for group in $groups; do
    directory=${group%/*}
    # A container has services of its own.
    [ "$(readlink "$directory/ns/pid" || echo "$namespace")" = "$namespace" ] || continue
    if is_our_program "$directory/exe" 2>/dev/null; then
      runs_ours=yes
    elif file=$(readlink "$directory/exe"); then
      case ${file##*/} in
      etcdctl* | etcdutl*) unknown=$file ;;
      *etcd*) runs=$file process=$directory ;;
      *) unknown=$file ;;
      esac
    elif grep -qs '^State:.[^XZ]' "$directory/status"; then
      unknown="process ${directory##*/}"
    fi
  done
  # Beside a known server, the others are helpers such as ExecStartPre.
  if [ -z "$runs$runs_ours" ] && [ "$starts" != /usr/bin/etcd ] && ! is_our_program "$starts"; then runs=$unknown; fi
  # Linux 3.10 shows a replaced file under the temporary name of its successor.
  case $runs in
  /usr/bin/etcd*' (deleted)' | "$(readlink -m /usr/bin/etcd)") runs=/usr/bin/etcd ;;
  esac
}

# The Go etcd leaves an empty database in a store of ours on which it has failed.
go_data() {
  for directory in /var/lib/etcd /var/lib/etcd/*; do
    if [ -e "$directory/member/snap/db" ] && [ ! -e "$directory/member/format" ]; then echo "$directory" && return; fi
  done
}
# The oldest stores have the file format only beside member/.
has_our_store() {
  for file in /etc/etcd/pki/member.json /var/lib/etcd/member/format /var/lib/etcd/format \
    /var/lib/etcd/*/member/format /var/lib/etcd/*/format; do
    if [ -f "$file" ]; then return 0; fi
  done
  return 1
}

refuse_exchange() { # REASON
  refuse "$1" <<'TEXT'
The package cannot migrate this etcd, with or without REPLACE_GO_ETCD. Copy the etcd binary from the tarball over the
old binary, restart etcd, and install the package again. First read docs/migrate/from-etcd.md, "Replace the binary yourself".
TEXT
}

# Refuses what no consent would make safe. Otherwise it sets $found to a reason for refusing, and $other to one of:
#   member   etcd.service starts another etcd as /usr/bin/etcd, so the package can migrate that member
#   remains  there is no /usr/bin/etcd and nothing runs, but another etcd has left its data or its unit
# Both are empty if there is no other etcd.
find_other_etcd() { # [yes, if another package of etcd is installed]
  other='' found=''
  read_unit
  read_processes
  if [ -e /usr/bin/etcd ] && ! is_program /usr/bin/etcd; then
    refuse "the package would overwrite /usr/bin/etcd, which is a script or cannot be read" <<'TEXT'
Move the flags and variables of that script into the unit, replace the script with the binary that it runs, restart the
service, and install the package again. docs/migrate/from-etcd.md, "Replace the binary yourself", says more.
TEXT
  elif [ -n "$runs" ]; then
    found="etcd.service runs $runs, which is no release of this program"
    [ "$runs" = /usr/bin/etcd ] || refuse_exchange "$found"
  elif is_our_program /usr/bin/etcd; then
    return 0
  elif [ -e /usr/bin/etcd ] || [ -L /usr/bin/etcd ]; then
    found="/usr/bin/etcd is no release of this program"
  elif [ -n "$runs_ours" ] || is_our_program "$starts"; then
    return 0
  elif [ -n "${1:-}" ]; then
    found="another package of etcd is installed, although its /usr/bin/etcd is missing"
  else
    if has_our_store; then return 0; fi
    if [ -n "$starts" ] && [ "$starts" != /usr/bin/etcd ]; then
      found="etcd.service starts $starts, which is no release of this program"
    elif [ -n "$(go_data)" ]; then
      found="$(go_data) holds the data of another etcd"
    fi
    other=${found:+remains}
    return 0
  fi
  [ "$starts" = /usr/bin/etcd ] || refuse_exchange "$found, and no etcd.service starts /usr/bin/etcd directly"
  other=member
}

# Whether the package would overwrite or hide a unit that is not its own.
displaces_unit() {
  { [ "$unit" -ef /usr/lib/systemd/system/etcd.service ] || [ "$unit" -ef /lib/systemd/system/etcd.service ]; } &&
    ! is_our_unit "$unit"
}
# That unit is kept as the administrator's unit, so that no default of ours applies to its member.
keep_unit() {
  displaces_unit || return 0
  if [ -L $kept_unit ] && [ ! -f $kept_unit ]; then
    refuse "etcd.service is masked, so its unit cannot be kept as $kept_unit" <<'TEXT'
Run this, and install the package again:
  systemctl unmask etcd.service
TEXT
  fi
  cp --remove-destination "$(readlink -f "$unit")" $kept_unit || exit 1
  echo "etcd: the unit of etcd.service is kept as $kept_unit"
}
