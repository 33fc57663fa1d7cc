# What can be had of CentOS 7 here: its own C library, and none of the system calls that its Linux 3.10 lacks.
# shellcheck shell=bash

check_old_system() {
  local root=$work/old said
  if ! fetched "$centos_libraries"; then
    skipped "the rpm's programs on CentOS 7's glibc, which micromamba fetches"
    return
  fi
  mkdir -p "$root"/{dev,proc,tmp,lib64}
  cp -a "$centos_libraries"/x86_64-conda-linux-gnu/sysroot/lib64/*.so* "$root/lib64/"
  said=$(chroot "$root" /lib64/libc.so.6)
  check "the C library is CentOS 7's" grep -q 'stable release version 2\.17,' <<<"$said"
  rpm2archive --nocompression - <"$rpm" | tar -C "$root" --no-same-owner -xf -
  echo '127.0.0.1 localhost' >"$root/etc/hosts"
  check "with it and Linux 3.10's system calls alone the rpm's programs serve by mutual TLS, and keep their data" \
    timeout 300 unshare --net --mount --pid --fork --kill-child --mount-proc bash "$here/old_system.sh" "$root"
}
