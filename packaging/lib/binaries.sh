# The programs: compiled for an old glibc, and proof that they need nothing newer.
# shellcheck shell=bash

programs=(etcd etcdctl etcdutl)
glibc=2.17
# What the base system of CentOS 7 has; libgcc_s is not everywhere.
libraries='^(libc\.so\.6|libm\.so\.6|libdl\.so\.2|libpthread\.so\.0|librt\.so\.1|ld-linux-x86-64\.so\.2|ld-linux-aarch64\.so\.1)$'
ziglang=0.17.1
zigbuild=0.24.0
auditable=0.7.7
tool_cache=$(realpath -m "${PACKAGING_CACHE:-${CARGO_TARGET_DIR:-$source/target}/packaging}")

build_binaries() { # FOLDER
  local built=${BINARIES:-} target=${CARGO_TARGET_DIR:-$source/target} name
  if [[ -z $built ]]; then
    compile "$target"
    built=$target/$machine-unknown-linux-gnu/dist
  fi
  mkdir -p "$1"
  for name in "${programs[@]}"; do
    [[ -f $built/$name ]] || fail "$built holds no $name"
    "${binutils}strip" --strip-all -o "$1/$name" "$built/$name" || fail "$built/$name is not a program for $arch"
    chmod 755 "$1/$name"
  done
  # What BINARIES brings may be of another commit.
  local printed="$("${emulator[@]}" "$1/etcd" --version)"
  [[ $printed == *"etcd Version: ${version%%+*}"* && $printed == *" ${version#*+}"* ]] ||
    fail "$built/etcd is not of version $version: it says $printed"
}

# Zig's linker knows the symbols of every old glibc; the one of this machine does not matter.
compile() { # TARGET
  (
    with_zig
    with_auditable
    cd "$source"
    # What dist sets itself it would not inherit from these.
    for variable in "${!CARGO_PROFILE_RELEASE_@}"; do
      [[ -v ${variable/RELEASE/DIST} ]] || export "${variable/RELEASE/DIST}=${!variable}"
    done
    # Generated sources must lie below TARGET, whose name is replaced.
    export CARGO_BUILD_BUILD_DIR=$(realpath -m "$1")
    without_build_paths "$1"
    rustc --print target-libdir --target "$machine-unknown-linux-gnu" | xargs test -d ||
      rustup target add "$machine-unknown-linux-gnu"
    export ETCD_OUTER_RUSTC_WRAPPER=${RUSTC_WRAPPER:-} RUSTC_WRAPPER=$source/packaging/lib/rustc-wrapper
    cargo auditable zigbuild --locked --profile dist --bins --target "$machine-unknown-linux-gnu.$glibc"
  )
}

# Panic messages and C's assertions name their source files. With fixed names for the directories, the same commit
# and toolchain give the same bytes wherever they are built.
without_build_paths() { # TARGET
  local directory pair pairs=("$source=/etcd" "$(realpath -m "$1")=/target" "$(rustc --print sysroot)=/rust") flags
  pairs+=("$tool_cache=/target/packaging")
  cargo fetch --locked --quiet
  for directory in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do pairs+=("$directory=/crates"); done
  read -ra flags <<<"${RUSTFLAGS:-}"
  for pair in "${pairs[@]}"; do
    flags+=("--remap-path-prefix=$pair")
    CFLAGS="${CFLAGS:-} $(printf %q "-ffile-prefix-map=$pair")"
  done
  CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && printf %s "${flags[*]}")
  export CARGO_ENCODED_RUSTFLAGS CFLAGS CC_SHELL_ESCAPED_FLAGS=1
}

# cargo-auditable puts the list of crates into each program, where Trivy, Grype and cargo-audit read it.
with_auditable() {
  local tools=$tool_cache/auditable-$auditable
  [[ -x $tools/bin/cargo-auditable ]] ||
    twice cargo install --quiet --locked --debug --root "$tools" "cargo-auditable@$auditable" ||
    fail "cargo cannot install cargo-auditable $auditable"
  export PATH=$tools/bin:$PATH
}

# Installs Zig and cargo-zigbuild, and puts them on this shell's PATH.
with_zig() {
  local tools=$tool_cache/zig-$ziglang-$zigbuild
  mkdir -p "$tool_cache"
  # Another build may be installing them.
  (
    flock 9
    [[ ! -e $tools/complete ]] || ! "$tools/bin/python3" -c 'import ziglang' 2>/dev/null || exit 0
    rm -f "$tools/complete"
    python3 -m venv --clear "$tools"
    twice "$tools/bin/pip" install --quiet --disable-pip-version-check "ziglang==$ziglang" \
      "cargo-zigbuild==$zigbuild" || fail "pip cannot install ziglang $ziglang and cargo-zigbuild $zigbuild from PyPI"
    touch "$tools/complete"
  ) 9>"$tools.lock"
  export PATH=$tools/bin:$PATH ZIG_GLOBAL_CACHE_DIR=$tool_cache/zig-cache XDG_CACHE_HOME=$tool_cache/cache
}

check_binaries() { # FOLDER
  local name newest foreign
  for name in "${programs[@]}"; do
    newest=$("${binutils}objdump" -T "$1/$name" | grep -oE 'GLIBC_[0-9.]+' | sort -Vu | tail -n 1)
    [[ -n $newest ]] || fail "$name: no symbol of glibc was found; is it statically linked?"
    [[ $(printf '%s\n' "$newest" "GLIBC_$glibc" | sort -V | tail -n 1) == "GLIBC_$glibc" ]] ||
      fail "$name needs $newest; CentOS 7 has GLIBC_$glibc and nothing newer"
    foreign=$("${binutils}objdump" -p "$1/$name" | awk '$1 == "NEEDED" { print $2 }' | grep -vE "$libraries" || true)
    [[ -z $foreign ]] || fail "$name needs libraries that CentOS 7's base system lacks: $foreign"
    "${binutils}objdump" -p "$1/$name" | grep -qE '^ *R(UN)?PATH' && fail "$name looks for libraries in a path of the build"
    [[ -n ${BINARIES:-} ]] || check_compiled "$1/$name"
    say "$name needs $newest at most"
  done
  (. "$packaging/lib/other-etcd.sh" && is_our_program "$1/etcd") ||
    fail "etcd lacks the mark of other-etcd.sh, so later packages would refuse to update it"
}

check_compiled() { # PROGRAM
  local directory
  for directory in "$source/src" "${CARGO_TARGET_DIR:-$source/target}" "$tool_cache" "${CARGO_HOME:-$HOME/.cargo}" \
    "$(rustc --print sysroot)"; do
    ! grep -qaF "$directory/" "$1" || fail "${1##*/} contains the build path $directory"
  done
  [[ $("${binutils}objdump" -h "$1") == *.dep-v0* ]] || fail "${1##*/} lacks cargo-auditable's list of crates"
}
