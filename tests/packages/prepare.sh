# What the tests need that does not depend on our programs: fetched or built once, each into a folder of the cache.
# shellcheck shell=bash disable=SC2154 # run sets the variables

base=$cache/debian-with-dnf
debian_etcd=$cache/debian-etcd
validator=$cache/kubernetes-validate-1.37.0
centos_libraries=$cache/sysroot-2.17
centos_etcd=$cache/etcd-3.3.11

# This file names the versions and shapes the base system, so a change of it makes every folder stale.
recipe=$({ cat "$here/prepare.sh" && system_release; } | sha256sum)
fetched() { [[ $(cat "$1/complete" 2>/dev/null) == "$recipe" ]]; }

# Fills a folder unless that was done. The lock lets `run` start while a `run --prepare` is still at work.
once() { # FOLDER COMMAND...
  local began=$SECONDS
  (
    flock 9
    ! fetched "$1" || exit 0
    rm -f "$1/complete"
    rm -rf --one-file-system "$1"
    "${@:2}" "$1" 9>&-
    echo "$recipe" >"$1/complete"
    say "${1##*/} took $((SECONDS - began)) s"
  ) 9>"$1.lock"
}

debian_suite() { sed -n 's/^VERSION_CODENAME=//p' /etc/os-release; }
# Where this machine has its Debian from.
debian_mirror() {
  # shellcheck disable=SC2016 # apt expands it
  apt-get indextargets --format '$(REPO_URI)' 'Identifier: Packages' "Codename: $(debian_suite)" | sed -n 1p
}

bootstrap() { # FOLDER
  rm -rf --one-file-system "$1"
  mkdir -p "$1/etc/dpkg/dpkg.cfg.d"
  echo force-unsafe-io >"$1/etc/dpkg/dpkg.cfg.d/unsafe-io"
  # In a namespace, so that an interruption leaves nothing mounted in the cache.
  unshare --mount debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libpam-systemd,passwd,adduser,dnf \
    "$(debian_suite)" "$1" "$(debian_mirror)" >"$work/debootstrap.log" 2>&1
}

# A small Debian with systemd, apt and dnf: the suite and the mirror are those of this machine.
make_base() { # FOLDER
  twice bootstrap "$1" || fail "debootstrap: $(tail -n 20 "$work/debootstrap.log")"
  # A copy is another machine; and CentOS enables nothing that an administrator did not ask for.
  rm -f "$1/etc/machine-id" "$1"/var/cache/apt/archives/*.deb "$1"/var/lib/apt/lists/*_*
  mkdir -p "$1/etc/systemd/system-preset"
  echo 'disable *' >"$1/etc/systemd/system-preset/99-default-disable.preset"
  # A container without a network has nothing to wait for; and what an installer of Debian writes.
  ln -sf /dev/null "$1/etc/systemd/system/systemd-networkd-wait-online.service"
  printf '127.0.0.1 localhost\n::1 localhost\n' >"$1/etc/hosts"
  # Packages come from the test's repositories alone, and nobody is there to say yes.
  rm -f "$1/etc/apt/sources.list"
  echo 'APT::Get::Assume-Yes "true";' >"$1/etc/apt/apt.conf.d/99yes"
  printf '#!/bin/sh\nexec dnf --assumeyes --releasever=7 "$@"\n' >"$1/usr/local/bin/yum"
  chmod 755 "$1/usr/local/bin/yum"
  # Their libraries came with dnf; their package would bring all of Perl.
  cp /usr/bin/{rpm,rpmkeys} "$1/usr/bin/"
}

fetch_debian_etcd() { # FOLDER
  mkdir -p "$1"
  (cd "$1" && twice apt-get -qq -o APT::Sandbox::User=root download etcd-server etcd-client) ||
    fail "apt-get cannot download etcd-server and etcd-client; its lists may need an apt-get update"
}

fetch_validator() { # FOLDER
  python3 -m venv "$1"
  twice "$1/bin/pip" install --quiet --disable-pip-version-check --no-compile "kubernetes-validate==${1##*-}" ||
    fail "pip cannot install kubernetes-validate ${1##*-} from PyPI"
}

fetch_from_conda() { # PACKAGE FOLDER
  twice micromamba create --quiet --yes --no-deps --root-prefix "$(mktemp -d -p "$work")" --prefix "$2" \
    --override-channels --channel conda-forge "$1" || fail "micromamba cannot install $1 from conda-forge"
}

fetch_the_rest() {
  once "$debian_etcd" fetch_debian_etcd
  once "$validator" fetch_validator
  # Without it the parts that need these say that they are skipped.
  command -v micromamba >/dev/null || return 0
  once "$centos_libraries" fetch_from_conda sysroot_linux-64=2.17
  once "$centos_etcd" fetch_from_conda etcd=3.3.11
}

prepare() {
  local job jobs=() code=0
  mkdir -p "$cache"
  once "$base" make_base &
  jobs+=($!)
  fetch_the_rest &
  jobs+=($!)
  if [[ -z ${BINARIES:-} ]]; then "$here/link" --prepare || code=$?; fi
  for job in "${jobs[@]}"; do wait "$job" || code=$?; done
  return "$code"
}
