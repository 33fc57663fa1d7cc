# shellcheck shell=sh disable=SC2154 # the script that follows sets top

# A host with a network, /etc and /var/lib of its own, and no package. Sets `host` and `host_pid`.
new_host() { # NAME
  host=$top/$1
  mkdir -p "$host/etc" "$host/lib" "$host/home"
  cp /etc/passwd /etc/group /etc/nsswitch.conf "$host/etc/" 2>/dev/null || true
  echo "127.0.0.1 localhost $(hostname)" > "$host/etc/hosts"
  unshare --net --mount sh -euc "
    mount --bind '$host/etc' /etc; mount --bind '$host/lib' /var/lib; ip link set lo up
    touch '$host/up'; exec sleep infinity" &
  host_pid=$!
  until [ -e "$host/up" ]; do kill -0 "$host_pid"; done
}
