# Installs Ansible and cloud-init's validator, and lints the role and the user data with them.
# shellcheck shell=bash disable=SC2154 # run sets the variables

ansible=$tools/ansible/bin

unpack_debs() { # FOLDER PACKAGE...
  local package
  mkdir -p "$1" && (cd "$1" && twice apt-get -qq -o APT::Sandbox::User=root download "${@:2}") || return
  for package in "$1"/*.deb; do dpkg-deb --extract "$package" "$1/root" && rm "$package" || return; done
}

from_pypi_with_python() { # FOLDER VERSION PACKAGE...
  twice micromamba create --quiet --yes --root-prefix "$(mktemp -d -p "$work")" --prefix "$1" --override-channels \
    --channel conda-forge "python=$2" pip && twice "$1/bin/pip" install --quiet --no-compile "${@:3}"
}

# ansible-core 2.16 is the last that manages Python 2.7, and itself runs on no Python after 3.12. The packages after
# ansible-lint are for cloud-init.
need_ansible() {
  cached "$tools/ansible" from_pypi_with_python 3.12 ansible-core==2.16.20 ansible-lint==26.11.0 \
    jsonschema==4.26.0 configobj jsonpatch requests || fail "Ansible cannot be installed; it needs micromamba and PyPI"
}

need_newest_ansible() {
  cached "$tools/ansible-newest" from_pypi --no-compile ansible-core==2.22.1 || fail "pip cannot install Ansible from PyPI"
}

# Without the caller's settings of Ansible, and without any network.
isolated() { # [VARIABLE=VALUE]... COMMAND...
  mkdir -p "$work/home"
  unshare --net env -i PATH="$ansible:/usr/sbin:/usr/bin" HOME="$work/home" LC_ALL=C.UTF-8 "$@" </dev/null
}

validate_user_data() { # FILE
  isolated PYTHONPATH="$tools/cloud-init/root/usr/lib/python3/dist-packages" \
    python3 "$tools/cloud-init/root/usr/bin/cloud-init" schema --config-file "$1"
}

lint_role_and_user_data() {
  local example=$source/packaging/cloud-init/user-data.yaml said
  need_ansible
  # The linter writes beside what it reads.
  cp -R "$source/packaging/ansible" "$work/linted"
  check "the role passes ansible-lint" isolated env --chdir="$work/linted" ansible-lint --offline --strict --profile production
  cached "$tools/cloud-init" unpack_debs cloud-init || fail "apt-get cannot download cloud-init"
  check "the user data passes cloud-init schema" validate_user_data "$example"
  sed 's/permissions:/mode:/' "$example" >"$work/wrong-user-data.yaml"
  if said=$(validate_user_data "$work/wrong-user-data.yaml" 2>&1); then fail "a wrong key passes cloud-init schema"; fi
  check "a wrong key does not" grep -F "'mode' was unexpected" <<<"$said"
  check "the user data has the manual's command" contains "$(sed -n 's/^  - etcd/etcd/p' "$example")" "$(cat "$blocks/join-prepared")"
}
