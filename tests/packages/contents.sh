# What is in the packages, and what they ask of a machine.
# shellcheck shell=bash

check_contents() {
  local list name row
  list=$(rpm -qp --qf '[%{FILEMODES:perms} %{FILEUSERNAME} %{FILENAMES}\n]' "$rpm" 2>/dev/null)
  for row in "-rwxr-xr-x root /usr/bin/etcd" "-rwxr-xr-x root /usr/bin/etcdctl" "-rwxr-xr-x root /usr/bin/etcdutl" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-setup@.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-pki.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-issuer.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-renew.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-applications.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-applications.timer" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-archive.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-backup.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-backup.timer" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-discovery.service" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-renew.timer" "-rw-r--r-- root /usr/lib/sysusers.d/etcd.conf" \
    "-rwxr-xr-x root /usr/lib/systemd/system-generators/etcd-generator" \
    "-rw-r--r-- root /usr/lib/systemd/system-preset/90-etcd.preset" \
    "-rwxr-xr-x root /usr/lib/etcd/replace-go-etcd" "-rwxr-xr-x root /usr/lib/etcd/prepare-timers" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-backup-first.timer" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-backup-key.path" "-rwxr-xr-x root /usr/lib/etcd/prepare-backups" \
    "-rw-r--r-- root /usr/lib/systemd/system/etcd-backup-trust.path" \
    "-rw-r--r-- root /etc/etcd/etcd.conf" "-rw-r--r-- root /usr/lib/firewalld/services/etcd.xml" \
    "-rw-r--r-- root /usr/share/man/man8/etcd.8.gz" "-rw-r--r-- root /usr/share/man/man1/etcd.1.gz" \
    "-rw-r--r-- root /usr/share/man/man1/etcdctl.1.gz" "-rw-r--r-- root /usr/share/man/man1/etcdutl.1.gz" \
    "-rw-r--r-- root /usr/share/man/man1/etcd-cert.1.gz" \
    "-rw-r--r-- root /usr/share/bash-completion/completions/etcd" "-rw-r--r-- root /usr/share/zsh/site-functions/_etcd" \
    "-rw-r--r-- root /usr/share/fish/vendor_completions.d/etcd.fish" \
    "-rw-r--r-- root /usr/share/bash-completion/completions/etcdctl" \
    "-rw-r--r-- root /usr/share/zsh/site-functions/_etcdctl" \
    "-rw-r--r-- root /usr/share/fish/vendor_completions.d/etcdctl.fish" \
    "-rw-r--r-- root /usr/share/doc/etcd/alerts.yml" "-rw-r--r-- root /usr/share/doc/etcd/dashboard.json" \
    "-rw-r--r-- root /usr/share/doc/etcd/THIRD-PARTY.gz" "-rw-r--r-- root /usr/share/doc/etcd/LICENSE" \
    "-rw-r--r-- root /usr/share/doc/etcd/etcd.cdx.json" "-rw-r--r-- root /usr/share/doc/etcd/docs/runbooks/error-messages.md" \
    "drwx------ etcd /var/lib/etcd" "drwx------ etcd /var/lib/etcd-archive" "drwx------ etcd /etc/etcd/pki" \
    "drwx------ etcd /var/log/etcd" "drwx------ etcd-issuer /etc/etcd/pki-issuer" \
    "drwx------ etcd-issuer /var/log/etcd-issuer"; do
    contains "$list" "$row" || fail "the rpm lacks what it must contain"
  done
  check "the rpm's only setting is etcd.conf" test "$(awk '$3 ~ "^/etc/etcd/[^/]*\\." { print $3 }' <<<"$list")" = /etc/etcd/etcd.conf
  say "ok: the rpm's files, their modes and owners"
  list=$(dpkg-deb --contents "$deb" | awk '{ print $1, $2, substr($6, 2) }')
  for name in /usr/bin/etcd{,ctl,utl} /usr/lib/systemd/system-generators/etcd-generator /usr/lib/etcd/replace-go-etcd; do
    contains "$list" "-rwxr-xr-x root/root $name" || fail "the deb lacks $name"
  done
  for name in /usr/lib/systemd/system/etcd{,-archive,-discovery,-issuer,-pki}.service /usr/lib/systemd/system/etcd-{applications,renew,backup}.{service,timer} /usr/share/etcd/etcd.conf \
    /usr/lib/firewalld/services/etcd.xml /usr/lib/systemd/system-preset/90-etcd.preset \
    /usr/lib/sysusers.d/etcd.conf /usr/share/doc/etcd/{copyright,THIRD-PARTY.gz,alerts.yml,dashboard.json,etcd.cdx.json,docs/runbooks/error-messages.md} \
    /usr/share/man/man{8/etcd.8,1/etcd.1,1/etcd-cert.1,1/etcdctl.1,1/etcdutl.1}.gz /usr/share/zsh/vendor-completions/_etcd{,ctl} \
    /usr/share/bash-completion/completions/etcd{,ctl} /usr/share/fish/vendor_completions.d/etcd{,ctl}.fish; do
    contains "$list" "-rw-r--r-- root/root $name" || fail "the deb lacks $name"
  done
  check "the deb has no file that an operator edits" test -z "$(awk '$3 ~ "^/etc/etcd/[^/]" { print $3 }' <<<"$list")"
  say "ok: the deb's files, their modes and owners"
  check "the rpm keeps a changed configuration" contains "$(rpm -qpc "$rpm" 2>/dev/null)" /etc/etcd/etcd.conf
  check "both packages are named etcd" test \
    "$(rpm -qp --qf '%{NAME} %{ARCH}' "$rpm" 2>/dev/null) $(dpkg-deb --show --showformat '${Package} ${Architecture}' "$deb")" = \
    "etcd x86_64 etcd amd64"
  check "the service for firewalld has the ports of clients, peers and the issuer" python3 -c '
import sys, xml.etree.ElementTree as xml
ports = [(port.get("protocol"), port.get("port")) for port in xml.parse(sys.argv[1]).findall("port")]
assert ports == [("tcp", "2379"), ("tcp", "2380"), ("tcp", "2382")], ports' "$source/packaging/firewalld.xml"
  check_old_systems
  check "a later build leaves one rpm and one deb beside the repositories" \
    test "$(cd "$second" && echo etcd-*.rpm etcd_*.deb)" = "etcd-$version-2.x86_64.rpm etcd_$version-2_amd64.deb"
  check "the repositories keep the earlier ones" ls "$second/yum/${rpm##*/}" "$second/apt/pool/${deb##*/}"
  for name in "etcd-v$version.cdx.json" "etcd-${version#*+}.tgz"; do
    check "$name is the same in the later build" cmp "$first/$name" "$second/$name"
  done
  check "so is the tar, however it is compressed" cmp <(zcat "$first"/etcd-v*.tar.gz) <(zcat "$second"/etcd-v*.tar.gz)
  check_repositories
  check_tar
}

# CentOS 7: rpm 4.11 and what its base packages provide; and versions that sort above the old etcd's.
check_old_systems() {
  local foreign scripts name list
  foreign=$(rpm -qp --requires "$rpm" 2>/dev/null | grep -v '^config(etcd) = ' | sort -u |
    grep -vxFf <(grep -v '^#' "$here/centos7.provides") || true)
  [[ -z $foreign ]] || fail "the rpm asks for what CentOS 7 does not have: $foreign"
  say "ok: the rpm asks for nothing that CentOS 7 lacks"
  # rpm 4.11 knows no weak dependencies, and takes what it does not know for a fault of the package.
  foreign=$(for name in recommends suggests supplements enhances; do rpm -qp "--$name" "$rpm" 2>/dev/null; done)
  [[ -z $foreign ]] || fail "the rpm has weak dependencies: $foreign"
  check "the rpm's payload is gzip" test "$(rpm -qp --qf '%{PAYLOADCOMPRESSOR}' "$rpm" 2>/dev/null)" = gzip
  # It checks the whole package by these, and has no other digest for it.
  check "the rpm has the digests of old rpm" test "$(rpm -qp --qf '%{SIGMD5}|%{SHA1HEADER}' "$rpm" 2>/dev/null | grep -c '(none)')" = 0
  scripts=$(rpm -qp --scripts "$rpm" 2>/dev/null)
  ! grep -qE 'rm -|userdel|systemctl (enable|start|restart)' <<<"$scripts" || fail "a scriptlet deletes, enables or starts"
  # What each of them must do; rpm.sh and guest.sh look at what comes of it.
  for name in {pre,post}{,un}'install scriptlet (using /bin/sh):' 'groupadd -r etcd' 'useradd -r -g etcd' \
    'groupadd -r etcd-issuer' 'useradd -r -g etcd-issuer' \
    'systemctl preset etcd' 'if [ -d /run/systemd/system ]; then' 'systemctl daemon-reload' \
    'systemctl --no-reload disable etcd' 'systemctl stop etcd' 'timeout 20 systemctl try-restart etcd'; do
    grep -qF -- "$name" <<<"$scripts" || fail "no scriptlet of the rpm says $name"
  done
  say "ok: the rpm's scriptlets"
  check "the rpm follows CentOS 7's etcd" test "$(rpm --eval "%{lua:print(rpm.vercmp('$(rpm -qp --qf \
    '%{VERSION}-%{RELEASE}' "$rpm" 2>/dev/null)', '3.3.11-2.el7'))}")" = 1
  check "the deb follows CentOS 7's version too" dpkg --compare-versions "$(dpkg-deb --field "$deb" Version)" gt 3.3.11
  check "the deb follows Debian's etcd 3.5" dpkg --compare-versions "$(dpkg-deb --field "$deb" Version)" gt 3.5.16-4
  check "the deb follows a distribution's etcd 3.6" dpkg --compare-versions "$(dpkg-deb --field "$deb" Version)" gt 3.6.99
}

# yum 3.4 reads lists in gzip and as sqlite, and none of those that came later.
check_repositories() {
  local list
  list=$(cd "$first/yum/repodata" && printf '%s\n' * | sed 's/^[0-9a-f]*-//' | sort | xargs)
  check "the lists for yum are ones that it reads" test "$list" = "filelists.sqlite.gz filelists.xml.gz \
other.sqlite.gz other.xml.gz primary.sqlite.gz primary.xml.gz repomd.xml repomd.xml.asc"
  refused "nothing newer is in them" grep -qE 'zck|zst|<checksum type="sha[^2]' "$first/yum/repodata/repomd.xml"
}

check_tar() {
  local folder=$programs name
  check "the tar has its name" test "$(basename "$first"/etcd-v*.tar.gz)" = "etcd-v$version-linux-amd64.tar.gz"
  for name in etcd{,ctl,utl} etcd.conf etcd.conf.yml etcd.cdx.json LICENSE THIRD-PARTY README.md \
    systemd/{etcd.service,etcd-generator,90-etcd.preset} completions/etcd{,ctl}.{bash,zsh,fish} man/etcd{,-cert,ctl,utl}.1; do
    [[ -s $folder/$name ]] || fail "the tar lacks $name"
  done
  check "the tar's program runs" "$folder/etcd" --version
  for name in put 'member list' 'cert\|completion'; do
    check "etcdctl's own manual is in the tar" grep -q "^\.SS \($name\)" "$folder/man/etcdctl.1"
  done
  check "the settings say what the unit sets" grep -q 'unit sets' "$folder/etcd.conf"
  check "the tar's configuration is right" "$folder/etcd" config check "$folder/etcd.conf.yml"
  # Every variable of the sample is one that the daemon knows.
  check "the sample of variables is right" sample_is_known "$folder"
  check "the bill of materials names the crates" python3 -c '
import json, sys
bill = json.load(open(sys.argv[1]))
assert bill["bomFormat"] == "CycloneDX" and {"age", "rustls", "tokio", "zstd-sys"} <= {c["name"] for c in bill["components"]}' \
    "$first"/*.cdx.json
  check "the same bill is in the tar" cmp "$folder/etcd.cdx.json" "$first"/*.cdx.json
  check "the checksums are right" sh -c "cd '$first' && sha256sum --check --strict SHA256SUMS"
  check "everything has one" test "$(awk '{ print $2 }' "$first/SHA256SUMS" | xargs)" = \
    "$(cd "$first" && echo *.rpm *.deb *.tar.gz *.tar *.tgz *.cdx.json)"
}

# Programs that another machine would not run end the build.
check_refusals() {
  local folder=$work/newer said
  mkdir "$folder"
  cp "$programs"/etcd{,ctl} "$folder/"
  # Of this machine, whose glibc is newer.
  cp /bin/true "$folder/etcdutl"
  if said=$(SIGNING_KEY="" BINARIES=$folder "$source/packaging/build" "$work/refused" 2>&1); then
    fail "programs for a newer glibc are packaged"
  fi
  check "the build fails with programs for a newer glibc" grep -q 'etcdutl needs GLIBC_.*CentOS 7 has GLIBC_2.17' <<<"$said"
  said=$(SIGNING_KEY=nobody "$source/packaging/build" "$work/refused" 2>&1 || true)
  check "the build fails without the key that it is given" grep -q "has no secret key of that name" <<<"$said"
  check_unusable_keys
}

check_unusable_keys() {
  local -x GNUPGHOME=$work/stranger
  local said primary make=(gpg --batch --quiet --passphrase '')
  "${make[@]}" --quick-generate-key curve ed25519 sign never 2>/dev/null
  said=$(SIGNING_KEY=curve "$source/packaging/build" "$work/refused" 2>&1 || true)
  check "the build refuses an Ed25519 key" grep -q "is not an RSA key" <<<"$said"
  "${make[@]}" --quick-generate-key divided rsa2048 sign never 2>/dev/null
  primary=$(gpg --batch --quiet --with-colons --list-keys divided | awk -F: '$1 == "fpr" { print $10 }')
  "${make[@]}" --quick-add-key "$primary" rsa2048 sign never
  said=$(SIGNING_KEY=divided "$source/packaging/build" "$work/refused" 2>&1 || true)
  check "the build refuses a key that signs with a subkey" grep -q "signs with a subkey" <<<"$said"
}

# The same programs packaged once more, without a key.
check_unsigned() {
  local third=$work/third root=$work/unsigned-root name said
  said=$(SIGNING_KEY="" IMAGES=no BINARIES=$programs "$source/packaging/build" "$third")
  check "an unsigned build says so" grep -q '^packaging/build: UNSIGNED: ' <<<"$said"
  check "it has no signature" test -z "$(find "$third" -name '*.asc' -o -name InRelease -o -name Release.gpg)"
  check "its rpm has none" test "$(rpm -qp --qf '%{SIGPGP}%{RSAHEADER}' "$third"/*.rpm 2>/dev/null)" = "(none)(none)"
  for name in "$(basename "$deb")" "etcd-v$version-linux-amd64.tar.gz" "etcd-v$version.cdx.json" "etcd-${version#*+}.tgz"; do
    check "$name is the same in both builds" cmp "$first/$name" "$third/$name"
  done
  check "the rpm is the same but for the signature" test "$(rpm -qp --qf '%{SHA1HEADER} %{PAYLOADDIGEST}' "$rpm" 2>/dev/null)" = \
    "$(rpm -qp --qf '%{SHA1HEADER} %{PAYLOADDIGEST}' "$third"/*.rpm 2>/dev/null)"
  cp -a "$base" "$root"
  use_repository "file://$third" "file://$first/etcd.asc"
  refused "dnf refuses packages without a signature" dnf_in_root install 'etcd > 3.5'
  rm -rf --one-file-system "$root"
}

sample_is_known() { # FOLDER
  local said
  said=$(sed -n 's/^#\(ETCD_[A-Z_]*=\)/export \1/p' "$1/etcd.conf" | grep -v CONFIG_FILE >"$work/variables" &&
    env -i sh -c ". '$work/variables' && '$1/etcd' config show" 2>&1) || { echo "$said"; return 1; }
  ! grep -i 'unrecognized' <<<"$said"
}

check_signatures() {
  local keys=$work/keys damaged=$work/damaged.rpm
  mkdir "$keys"
  rpmkeys --dbpath "$keys" --import "$first/etcd.asc"
  check "the rpm's signatures are good" sh -c "rpmkeys --dbpath '$keys' -Kv '$rpm' | tee /dev/stderr | grep -q 'V4 RSA/SHA256 Signature.*OK'"
  # Header and payload are signed together for old rpm; both signatures are there.
  check "the payload is signed too" test "$(rpm -qp --qf '%{SIGPGP:pgpsig}' "$rpm" 2>/dev/null)" != "(none)"
  cp "$rpm" "$damaged"
  printf 'x' | dd of="$damaged" bs=1 seek=$(($(stat -c %s "$damaged") - 4096)) conv=notrunc status=none
  refused "a damaged rpm is refused" rpmkeys --dbpath "$keys" -K "$damaged"
  signed_by_us() { gpgv --keyring "$work/$1.gpg" "${@:2}"; }
  gpg --dearmor <"$first/etcd.asc" >"$work/ours.gpg"
  gpg --dearmor <"$work/stranger.asc" >"$work/stranger.gpg"
  for list in apt/dists/stable/InRelease; do
    check "$list is signed" signed_by_us ours "$first/$list"
    refused "$list is not signed by a stranger" signed_by_us stranger "$first/$list"
  done
  check "Release is signed" signed_by_us ours "$first"/apt/dists/stable/Release{.gpg,}
  check "repomd.xml is signed" signed_by_us ours "$first/yum/repodata/repomd.xml.asc" "$first/yum/repodata/repomd.xml"
  check "SHA256SUMS is signed" signed_by_us ours "$first/SHA256SUMS.asc" "$first/SHA256SUMS"
}

check_lint() {
  # The spelling of the programs' strings takes long to check, and is never an error.
  check "lintian finds no error" lintian --no-cfg --allow-root --dont-check-part binaries/spelling --fail-on error "$deb"
  check "rpmlint finds no error" rpmlint --config "$here/rpmlint.toml" "$rpm"
}
