# The real ansible-playbook runs the role on hosts without the package. Host 3 has dnf and Python 2.7, and the others apt.
# shellcheck shell=bash disable=SC2154 # run, hosts.sh and unattended.sh set the variables

python2=$cache/python-2.7

prepare_bare_hosts() {
  need_ansible
  cached "$tools/python-apt" unpack_debs python3-apt python-apt-common || fail "apt-get cannot download python3-apt"
  once "$python2" fetch_from_conda python=2.7.15
  mkdir -p "$work"/hosts/{web,processes}
  cp -a "$base" "$work/hosts/installed"
  cp -a "$tools/python-apt/root/usr" "$work/hosts/installed/"
  copy_guest_scripts "$work/hosts/installed"
  lay_wire
  publish "$first"
  ip netns exec "$wire" python3 -m http.server 80 --bind 10.0.0.254 --directory "$work/hosts/web" >"$work/web.log" 2>&1 &
  repository_server=$!
}
publish() { ln -sfn "$1" "$work/hosts/web/etcd"; } # FOLDER

make_like_centos() { # ROOT
  cp -a "$python2" "$1/opt/python2"
  # Only the module dnf needs Python 3. Ansible sends each module to standard input.
  install /dev/stdin "$1/opt/python" <<'SCRIPT'
#!/bin/bash
module=$(cat)
if [[ $module == *ansible.modules.dnf* ]]; then exec python3 <<<"$module"; fi
exec /opt/python2/bin/python2.7 <<<"$module"
SCRIPT
  cp "$stand_ins"/noarch/centos7-base-*.rpm "$1/root/base.rpm"
  mkdir -p "$1"/etc/{yum.repos.d,dnf/vars}
  echo 7 >"$1/etc/dnf/vars/releasever"
  chroot "$1" env HOME=/root rpm --install /root/base.rpm
  # Ansible chooses the package manager by the programs that it finds.
  rm "$1/usr/bin/apt-get"
  printf 'NAME=Linux\nID=linux\n' >"$1/usr/lib/os-release"
  rm "$1/etc/debian_version"
}

write_inventory() { # MEMBER...
  cat >"$work/hosts/inventory" <<TEXT
db3 ansible_python_interpreter=/opt/python
db4 etcd_address=10.0.0.8
[all:vars]
ansible_user=root
ansible_python_interpreter=/usr/bin/python3
etcd_repository=http://10.0.0.254/etcd
etcd_repository_key=$first/etcd.asc
etcd_prepared_dir=$prepared
[etcd]
$(printf '%s\n' "$@")
[etcd_clients]
TEXT
}

# The output is as verbose as it gets, so that a token would show.
playbook() { # ARGUMENT...
  local number code=0
  rm -f "$work"/hosts/processes/*
  for number in "${!booted[@]}"; do first_process "${booted[$number]}" >"$work/hosts/processes/db$number"; done
  isolated HOST_PROCESSES="$work/hosts/processes" ANSIBLE_SSH_EXECUTABLE="$here/ansible_ssh" ANSIBLE_PIPELINING=true \
    ANSIBLE_SSH_TRANSFER_METHOD=piped ANSIBLE_SSH_USETTY=false ansible-playbook -vvvv --diff --inventory "$work/hosts/inventory" \
    "$source/packaging/ansible/site.yml" "$@" >"$work/playbook.log" 2>&1 || code=$?
  cat "$work/playbook.log" >>"$work/playbooks.log"
  sed -nE '/^(fatal|failed):/,/^}/p; /^ERROR!|^PLAY RECAP/,$p' "$work/playbook.log"
  return "$code"
}
# The playbook succeeds, and reports changes on exactly these hosts.
changes() { # HOSTS ARGUMENT...
  playbook "${@:2}" && [[ $(awk '/ : ok=.* changed=[1-9]/ { print $1 }' "$work/playbook.log" | xargs) == "$1" ]]
}
is_as_before() { check "no member was restarted or edited" diff <(echo "$1") <(state_of_hosts "${@:2}"); } # STATE NUMBER...

# Every member has stopped since then, and none before the previous one served again. The hosts share their clock.
have_restarted_in_turn() { # MICROSECONDS
  local number event
  for number in 1 2 3; do
    for event in Exit Enter; do on "$number" systemctl show --value --property "Active${event}TimestampMonotonic" etcd; done | xargs
  done | sort -n | xargs -n 1 | cat <(echo "$1") - | sort --check --numeric-sort --unique
}
monotonic_time() { python3 -c 'import time; print(time.monotonic_ns() // 1000)'; }

form_by_role() {
  local number before
  check "check mode reports the bare hosts" changes 'db1 db2 db3' --check
  for number in 1 2 3; do check "host $number stays bare" on "$number" test ! -e /usr/bin/etcd; done
  check "the role forms the cluster" changes 'db1 db2 db3' -e '{etcd_settings: {max-txn-ops: 200}}'
  for number in 1 2 3; do is_set_up "$number"; done
  before=$(state_of_hosts 1 2 3)
  check "a second run reports changed=0" changes '' -e '{etcd_settings: {max-txn-ops: 200}}'
  check "so does check mode" changes '' --check -e '{etcd_settings: {max-txn-ops: 200}}'
  is_as_before "$before" 1 2 3
}

replace_by_role() {
  local before
  before=$(state_of_hosts 2 3)
  destroy 1
  # Ansible escapes the quotes of doctor's JSON. Without them, the runbook of other findings would match too.
  check "no member restarts while another is down" \
    fails_with '\"member-down\"' playbook --limit db2 -e '{etcd_timeout: 1, etcd_settings: {max-txn-ops: 300}}'
  new_host 1
  power_on 1
  check "the role replaces the reimaged first host" changes db1 -e '{etcd_settings: {max-txn-ops: 200}}'
  is_as_before "$before" 2 3
  is_whole 1 2 3
}

upgrade_by_role() {
  local number before began
  before=$(state_of_hosts 1 2 3)
  publish "$second"
  check "a new package in the repository changes nothing" changes ''
  check "check mode reports the upgrade" changes 'db1 db2 db3' --check -e etcd_version=latest
  is_as_before "$before" 1 2 3
  began=$(monotonic_time)
  check "the role upgrades all three" changes 'db1 db2 db3' -e "etcd_version=$version-2"
  check "one at a time" have_restarted_in_turn "$began"
  for number in 1 2; do check "host $number has the new deb" contains "$(on "$number" dpkg --status etcd)" "Version: $version-2"; done
  check "host 3 has the new rpm" on 3 rpm --query "etcd-$version-2"
  is_whole 1 2 3
}

runs_with_new_settings() { # NUMBER
  local variables
  variables=$(on "$1" cat "/proc/$(on "$1" systemctl show --value --property MainPID etcd)/environ" | tr '\0' '\n')
  contains "$variables" ETCD_QUOTA_BACKEND_BYTES=3000000000 && [[ $variables != *MAX_TXN_OPS* ]]
}
configure_by_role() {
  local number before began settings='{etcd_settings: {quota-backend-bytes: 3000000000, max-txn-ops: null}}'
  # What an interrupted run leaves.
  run_on 2 'etcd config set quota-backend-bytes=3000000000; etcd config unset max-txn-ops'
  before=$(state_of_hosts 1 2 3)
  check "an invalid setting is refused" fails_with 'nothing was changed' playbook --limit db1 -e '{etcd_settings: {max-txn-ops: many}}'
  check "check mode reports the settings" changes 'db1 db2 db3' --check -e "$settings"
  is_as_before "$before" 1 2 3
  before=$(state_of_hosts 2 3)
  check "a setting with which a member does not start ends the play" \
    fails_with etcd.service playbook -e '{etcd_settings: {listen-metrics-urls: "https://10.0.0.99:2381"}}'
  is_as_before "$before" 2 3
  check "the role repairs that member" changes db1 --limit db1 -e '{etcd_settings: {listen-metrics-urls: null}}'
  began=$(monotonic_time)
  check "the role changes the settings" changes 'db1 db2 db3' -e "$settings"
  check "one member at a time" have_restarted_in_turn "$began"
  for number in 1 2 3; do check "host $number runs with them" runs_with_new_settings "$number"; done
}

enrol_by_role() {
  local application='{etcd_applications: [{name: writer, pki_dir: /etc/app, owner: app, on_renew: touch /root/reloaded}]}'
  echo db4 >>"$work/hosts/inventory"
  run_on 4 'useradd app'
  check "the role enrols an application" changes db4 --limit db4 -e "$application"
  check "its user writes" on 4 runuser -u app -- etcdctl --endpoints "https://${addresses[2]}:2379" --cacert /etc/app/ca.crt \
    --cert /etc/app/clients/writer.crt --key /etc/app/clients/writer.key put from application
  check "its machine runs no member" has_no_member 4
  check "a second run reports changed=0" changes '' --limit db4 -e "$application"
  check "and reloads nothing" on 4 test ! -e /root/reloaded
  run_on 4 'etcd cert renew --applications --force; test -e /root/reloaded'
}

grow_by_role() {
  local number
  rm -r "$prepared"
  write_inventory db1 db2 db3 db4
  check "the role adds a member" changes db4
  eventually "four members vote" has_voters 1 4
  eventually "the new one has every write" has_every_write 4
  for number in 1 2 3 4; do is_set_up "$number"; done
}

run_the_role() {
  local number
  stand_ins=$work/stand-ins/RPMS
  work=$work/ansible
  wire=$wire-a
  # shellcheck disable=SC2034 # support.sh reads it
  container_seconds=3600
  trap '[[ -z ${repository_server:-} ]] || kill "$repository_server"; clean_hosts' EXIT
  echo "LEFT OUT: ssh, sudo and yum 3; the upgrade test installs a newer package with the same binaries"
  prepare_bare_hosts
  prepare_cluster
  write_inventory db1 db2 db3
  for number in 1 2 3 4; do new_host "$number"; done
  make_like_centos "$(host_root 3)"
  power_on 1 2 3 4
  form_by_role
  make_client 3
  run_on 2 'etcdctl user add writer --no-password; etcdctl user grant-role writer root'
  play_on 2 "$blocks/users"
  write_to 1 2 3
  start_writer
  replace_by_role
  upgrade_by_role
  configure_by_role
  ends_well 1 2 3
  enrol_by_role
  grow_by_role
  check "Ansible has printed no token" has_no_token "$work/playbooks.log"
}
