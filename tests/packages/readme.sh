# The commands and settings of the manual that need a package: the tests run what stands there, as it stands there.
# shellcheck shell=bash

# Each block of the manual that is marked for this test, into a file of its own: all/PAGE/LINE-MARK[.NAME].
extract_blocks() {
  local page folder
  for page in "$source"/{README.md,docs/*.md,docs/*/*.md}; do
    folder=${page#"$source"/}
    folder=$blocks/all/${folder//\//-}
    mkdir -p "$folder"
    awk -v folder="$folder" '
      /^```/ && file { file = ""; next }
      /^```[a-z]+ (packages|host|db[1-3])( |$)/ { file = sprintf("%s/%04d-%s%s", folder, NR, $2, $3 ? "." $3 : ""); next }
      file { print >file }' "$page"
  done
}

# Tests run these blocks by name. Several pages may show the same block.
collect_named_blocks() {
  local block name
  for block in "$blocks"/all/*/*-packages.*; do
    name=${block##*.}
    grep -qE "(blocks/|with_yum |(play|block|recover_on)[(,][^\"]*[\"'])$name([^a-z-]|\$)" "$here"/*.sh "$here"/stories/*.py ||
      fail "no test runs the manual's block $name"
    [[ ! -e $blocks/$name ]] || cmp --quiet "$block" "$blocks/$name" || fail "the manual has different blocks named $name"
    mv "$block" "$blocks/$name"
  done
}

compare_outputs() { # OPTION...
  "$source/tests/manual/outputs" packages "$transcripts" "$@"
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
  transcripts=${ETCD_TRANSCRIPTS_DIR:-$work}/packages
  [[ ! -e $transcripts ]] || fail "$transcripts has the transcripts of an earlier run"
  mkdir -p "$transcripts"
  extract_blocks
  collect_named_blocks
  name_install_line readme-yum 'yum install'
  name_install_line readme-apt 'apt-get install \./'
  check_build_lines

  mkdir "$blocks"/{tutorial,host}
  mv "$blocks"/all/docs-tutorial.md/*-db? "$blocks/tutorial/"
  for page in "$blocks"/all/*; do
    compgen -G "$page/*-host" >/dev/null || continue
    mkdir "$blocks/host/${page##*/}"
    mv "$page"/*-host "$blocks/host/${page##*/}/"
  done
  # Played on a single member like the others, and in a cluster as well.
  cp "$(grep -l FORCE_NEW_CLUSTER "$blocks"/host/docs-reference-recovery.md/*)" "$blocks/lost-quorum"

  left=$(find "$blocks/all" -type f -printf '%P\n')
  [[ -z $left ]] || fail "no test plays these blocks of the manual (PAGE/LINE-MARK): $left"
  say "ok: every block of the manual that needs a package is one that is played"
}
