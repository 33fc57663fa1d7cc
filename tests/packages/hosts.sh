# Starts the tests that need several hosts. tests/hosts boots those, each from an overlay of layers on the base system.
# shellcheck shell=bash disable=SC2154 # run sets the variables

# README's commands; the key comes by another way, as ever.
apt_from_web() { # ROOT
  install -D -m 644 "$first/etcd.asc" "$1/srv/etcd/apt/etcd.asc"
  sed "s|file:/srv/etcd|$at/first|" "$blocks/apt-install" >"$1/install"
  grep -q "] $at/first/apt stable main" "$1/install" &&
    chroot "$1" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive bash -e /install
}

make_layers() {
  local layers=$work/layers
  umask 022
  mkdir -p "$layers"/{package,guest/usr/bin,programs/usr/local/bin,root,work}
  ln -s "$base" "$layers/base"
  ln "$programs"/etcd{,ctl,utl} "$layers/programs/usr/local/bin/"
  copy_guest_scripts "$layers/guest"
  mount -t overlay -o "lowerdir=$base,upperdir=$layers/package,workdir=$layers/work" overlay "$layers/root"
  trap 'umount "$work/layers/root"' EXIT
  check "apt installs from a web server, for all hosts" apt_from_web "$layers/root"
}

# In namespaces of its own, so no process, mount or network outlives it.
on_hosts() { # SCRIPT ARGUMENT...
  local -x HOSTS_WORK=$work/hosts-$job HOSTS_LAYERS=$work/layers HOSTS_GROUP=$job_group
  local -x PYTHONPATH=$source/tests/hosts:$source/tests/advice
  mkdir "$HOSTS_WORK"
  setpriv --pdeathsig KILL unshare --net --pid --mount-proc --fork --kill-child python3 -B -u "$@"
  rm -rf "$HOSTS_WORK"
}

# Certificates expire and are renewed there, so a fact may take longer than the advice waits for it.
tell_story() { # [VARIABLE=VALUE]...
  local -x HOSTS_TIMEOUT=${HOSTS_TIMEOUT:-150} PACKAGES_WORK=$work PACKAGES_TRANSCRIPTS=$transcripts "$@"
  on_hosts "$here/stories/main.py" "$job"
}

# A member that waits for its peers holds up the boot for over a minute.
try_changes() { # OPTION...
  local -x HOSTS_TIMEOUT=${HOSTS_TIMEOUT:-150} PACKAGES_WORK=$work ETCD_TOOLS_DIR=$tools
  on_hosts "$source/tests/changes/main.py" "$@"
}

move_three_hosts() {
  fetched "$centos_etcd" || { skipped "three hosts of etcd 3.3.11, which micromamba fetches" && return; }
  tell_story
}

tell_story_of_upgrade() {
  has_release "the upgrade of three hosts" || return 0
  once "$work/earlier" build_release
  tell_story
}

secure_a_cluster() { tell_story DEBIAN_ETCD_DIR="$debian_etcd"; }

tell_story_under_patroni() {
  local variable folders=()
  for variable in ETCD_REFERENCE_DIR PATRONI_DIR POSTGRES_DIR; do
    [[ -d ${!variable:-} ]] || { skipped "a cluster under Patroni; $variable names no folder" && return; }
    folders+=("$variable=$(realpath "${!variable}")")
  done
  tell_story "${folders[@]}"
}

need_python_apt() {
  cached "$tools/python-apt" unpack_debs python3-apt python-apt-common || fail "apt-get cannot download python3-apt"
  once "$work/layers/python-apt" copy_python_apt
}

run_the_role_on_newest_ansible() {
  has_release "the upgrade by the newest Ansible" || return 0
  need_newest_ansible
  need_python_apt
  once "$work/earlier" build_release
  tell_story ANSIBLE_DIR="$tools/ansible-newest/bin" EARLIER_VERSION="$release_version" container_seconds=3600
}

run_the_role() {
  need_ansible
  need_python_apt
  once "$cache/python-2.7" fetch_from_conda python=2.7.15
  tell_story ANSIBLE_DIR="$ansible" PYTHON2_DIR="$cache/python-2.7" DEBIAN_ETCD_DIR="$debian_etcd" container_seconds=3600
}
copy_python_apt() { mkdir "$1" && cp -a "$tools/python-apt/root/usr" "$1/"; } # FOLDER
