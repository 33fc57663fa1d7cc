# What all parts of packaging/build use: words, tools, version, key.
# shellcheck shell=bash

say() { printf 'packaging/build: %s\n' "$*"; }
fail() {
  printf 'packaging/build: %s\n' "$*" >&2
  exit 1
}

key=${SIGNING_KEY:-}
release=${PACKAGE_RELEASE:-1}
compress=${COMPRESS:-yes}
arch=${PACKAGE_ARCH:-amd64}
case $arch in
amd64) machine=x86_64 ;;
arm64) machine=aarch64 ;;
*) fail "PACKAGE_ARCH is amd64 or arm64, not '$arch'" ;;
esac
# COMMAND:DEBIAN-PACKAGE
needed=(rpmbuild:rpm createrepo_c:createrepo-c apt-ftparchive:apt-utils gpg:gnupg objdump:binutils xz:xz-utils
  python3:python3-venv)
# Programs of another architecture are read by its binutils, and write their manuals and completions under qemu-user.
binutils="" emulator=()
if [[ $machine != "$(uname -m)" ]]; then
  binutils=$machine-linux-gnu-
  emulator=("qemu-$machine" -L "/usr/$machine-linux-gnu")
  needed+=("${binutils}strip:binutils-${machine/_/-}-linux-gnu" "qemu-$machine:qemu-user")
fi

# Names the Debian packages of all missing tools at once.
need_tools() {
  local missing=() tool
  for tool in "${needed[@]}"; do
    command -v "${tool%%:*}" >/dev/null || missing+=("${tool##*:}")
  done
  if command -v python3 >/dev/null && ! python3 -c 'import ensurepip' 2>/dev/null; then missing+=(python3-venv); fi
  [[ -z $binutils || -e /usr/$machine-linux-gnu/lib/libc.so.6 ]] || missing+=("libc6-$arch-cross")
  [[ ${#missing[@]} == 0 ]] || fail "tools are missing; on Debian or Ubuntu: apt-get install ${missing[*]}"
  python3 -c 'import tomllib' 2>/dev/null || fail "Python 3.11 or later is needed, as in Debian 12 and Ubuntu 24.04"
  command -v cargo >/dev/null || fail "cargo is missing; install a Rust toolchain"
  [[ $compress =~ ^(yes|no)$ ]] || fail "COMPRESS is yes or no, not '$compress'"
  [[ $release =~ ^[1-9][0-9]*$ ]] || fail "PACKAGE_RELEASE is a number from 1 on, not '$release'"
  [[ -z $key ]] || check_key
}

# CentOS 7's rpm knows neither elliptic curves nor subkeys. A trial signature shows which key GnuPG chooses.
check_key() {
  local listed signed algorithm signer primaries
  listed=$(gpg --batch --with-colons --list-secret-keys "$key" 2>/dev/null) ||
    fail "SIGNING_KEY is '$key', but GnuPG's keyring has no secret key of that name"
  signed=$(gpg --batch --quiet --status-fd 3 --local-user "$key" --detach-sign 3>&1 </dev/null >/dev/null) ||
    fail "SIGNING_KEY is '$key', but GnuPG cannot sign with it"
  read -r algorithm signer < <(awk '$2 == "SIG_CREATED" { print $4, $8 }' <<<"$signed")
  primaries=$(awk -F: '$1 == "fpr" && last == "sec" { print $10 } { last = $1 }' <<<"$listed")
  [[ $primaries == *"$signer"* ]] ||
    fail "SIGNING_KEY '$key' signs with a subkey, which CentOS 7 cannot verify; name an RSA primary key as 'FINGERPRINT!'"
  [[ $algorithm == 1 ]] ||
    fail "SIGNING_KEY '$key' is not an RSA key, which CentOS 7 needs; make one with: gpg --quick-generate-key NAME rsa3072 sign"
}

# The API's version comes first, so that the packages follow those of the Go etcd; README.md tells more.
read_version() {
  local api ours
  api=$(sed -n 's/^.*const DEFAULT_RELEASE: &str = "\(.*\)";$/\1/p' "$source/src/base/types/version.rs")
  ours=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$source/Cargo.toml" | head -n 1)
  [[ -n $api && -n $ours ]] || fail "cannot read the version from src/base/types/version.rs or Cargo.toml"
  version=$api+$ours
  if [[ -z ${SOURCE_DATE_EPOCH:-} ]]; then
    SOURCE_DATE_EPOCH=$(git -C "$source" log -1 --format=%ct 2>/dev/null || stat -c %Y "$source/Cargo.toml")
  fi
  export SOURCE_DATE_EPOCH
  # shellcheck source=packaging/lib/commit.sh
  . "$source/packaging/lib/commit.sh"
  export_commit "$source"
}

# A signature of a file beside it, in ASCII.
sign() { # FILE
  gpg --batch --yes --quiet --local-user "$key" --armor --detach-sign --output "$1.asc" "$1"
}

public_key() { # FILE
  gpg --batch --quiet --armor --export "$key" >"$1"
}
