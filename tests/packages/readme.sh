# The commands and settings of the manual that need a package: the tests run what stands there, as it stands there.
# shellcheck shell=bash

# Each block of the manual that is marked for this test, into a file of its own: all/PAGE/LINE-MARK.
extract_blocks() {
  local page
  for page in "$source"/{README.md,docs/*.md}; do
    mkdir -p "$blocks/all/${page##*/}"
    awk -v folder="$blocks/all/${page##*/}" '
      /^```/ && file { file = ""; next }
      /^```[a-z]+ (packages|host|db[1-3])$/ { file = sprintf("%s/%04d-%s", folder, NR, $2); next }
      file { print >file }' "$page"
  done
}

# The one block of a page that says WORDS gets a name, by which a test plays it.
name_block() { # NAME PAGE MARK WORDS
  local found
  found=$(grep -lF -- "$4" "$blocks/all/$2"/*-"$3") && [[ -f $found ]] || fail "docs/$2: not one block says '$4'"
  mv "$found" "$blocks/$1"
}

# The one command between backticks in README's section Install that begins with WORDS.
name_install_line() { # NAME WORDS
  sed -n '/^## Install$/,/^## /p' "$source/README.md" | grep -oE "\`$2[^\`]*\`" | tr -d '`' | sort -u >"$blocks/$1" || true
  [[ $(wc -l <"$blocks/$1") == 1 ]] || fail "README.md, Install: not one command begins with '$2'"
}

# They build into the folder from which the tests play the other lines, with every tool that the build asks for.
check_build_lines() {
  local tools
  name_install_line readme-build packaging/build
  check "README builds into target/packages" test "$(cat "$blocks/readme-build")" = "packaging/build target/packages"
  name_install_line readme-tools 'apt-get install [a-z]'
  tools=$(. "$source/packaging/lib/common.sh" && echo "${needed[*]##*:}")
  check "README names the tools of the build" test "$(cat "$blocks/readme-tools")" = "apt-get install $tools"
}

read_manual() {
  local page left
  blocks=$work/blocks
  extract_blocks
  name_block repository installing.md packages '[etcd]'
  name_block yum-install installing.md packages 'yum install'
  name_block apt-install installing.md packages 'apt-get install'
  name_block start installing.md packages 'systemctl enable'
  name_block use installing.md packages 'etcdctl put'
  name_block delete-all installing.md packages 'rm -rf'
  name_block preflight moving-in.md packages 'etcd preflight'
  name_block yum-replace moving-in.md packages 'yes yum update'
  name_block apt-replace moving-in.md packages 'yes apt-get install'
  name_block yum-back moving-in.md packages 'yum downgrade'
  name_block apt-back moving-in.md packages 'apt-get install etcd-server'
  name_block exchange moving-in.md packages 'install ./etcd'
  name_block mirror moving-in.md packages make-mirror
  name_block users clusters.md packages 'auth init'
  name_block not-root clusters.md packages sudo
  name_block rejoin-by-token clusters.md packages 'rejoin TOKEN'
  name_block rejoin clusters.md packages 'etcd rejoin'
  name_block token-for-db1 clusters.md packages 'token create'
  name_block prepare unattended.md packages 'etcd prepare'
  name_block join-prepared unattended.md packages 'etcd join'
  name_block token-for-patroni certificates.md packages 'token create'
  name_block patroni certificates.md packages 'etcd join'
  name_block recover certificates.md packages 'cert recover'
  name_block recover-archive recovery.md packages '--archive'
  name_block recover-all recovery.md packages '--root-key'
  name_block recover-in-steps recovery.md packages root.key
  name_block recover-store recovery.md packages 'etcd recover'
  name_block token-for-standby recovery.md packages '--standby'
  name_install_line readme-yum 'yum install'
  name_install_line readme-apt 'apt-get install \./'
  check_build_lines

  mkdir "$blocks"/{cluster,host}
  mv "$blocks"/all/clusters.md/*-db? "$blocks/cluster/"
  for page in "$blocks"/all/*; do
    compgen -G "$page/*-host" >/dev/null || continue
    mkdir "$blocks/host/${page##*/}"
    mv "$page"/*-host "$blocks/host/${page##*/}/"
  done
  # Played on a single member like the others, and in a cluster as well.
  cp "$(grep -l FORCE_NEW_CLUSTER "$blocks"/host/clusters.md/*)" "$blocks/lost-quorum"

  left=$(find "$blocks/all" -type f -printf '%P\n')
  [[ -z $left ]] || fail "no test plays these blocks of the manual (PAGE/LINE-MARK): $left"
  say "ok: every block of the manual that needs a package is one that is played"
}
