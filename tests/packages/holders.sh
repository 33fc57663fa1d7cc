# Holders of client certificates at the wire's end, and whether the hosts' members and proxies serve them.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

# A holder is a PKI directory. HOLDER/NAME is its certificate NAME; HOLDER alone is the one of that name.
holder_dir() { echo "$work/hosts/holders/${1%/*}"; }
on_wire() { ip netns exec "$wire" env -i "$programs/$1" "${@:2}"; } # PROGRAM ARGUMENT...
as_holder() { # HOLDER NUMBER PORT COMMAND...
  local dir
  dir=$(holder_dir "$1")
  on_wire etcdctl --command-timeout=10s --cacert "$dir/ca.crt" --cert "$dir/clients/${1#*/}.crt" \
    --key "$dir/clients/${1#*/}.key" --endpoints "https://${addresses[$2]}:$3" "${@:4}"
}

new_client() { # NAME ISSUING-NUMBER
  mkdir -p "$work/hosts/holders"
  run_on "$2" "etcdctl user add $1 --no-password; etcdctl user grant-role $1 root
    etcd cert token create --role client --name $1"
  check "the client $1 joins" on_wire etcd cert join "$token" --pki-dir "$(holder_dir "$1")"
}
# It has the default validity, however short the issuers' is.
issue_client() { # NAME ISSUING-NUMBER
  local dir
  dir=$(holder_dir "$1")
  run_on "$2" "etcd cert issue client $1 --out /root/$1"
  mkdir -p "$dir"
  mv "$(host_root "$2")/root/$1" "$dir/clients"
  mv "$dir/clients/ca.crt" "$dir/"
}
# The client certificates on a host's disk, without the keys of any CA.
copy_disk() { # NUMBER HOLDER
  mkdir -p "$(holder_dir "$2")"
  cp -r "$(host_root "$1")"/etc/etcd/pki/{ca.crt,issuer.json,clients} "$(holder_dir "$2")"
}
renew_holder() { on_wire etcd cert renew "${1#*/}" --force --pki-dir "$(holder_dir "$1")" "${@:2}"; } # HOLDER FLAG...

is_served() { # HOLDER NUMBER...
  local number
  for number in "${@:2}"; do eventually "host $number serves $1" as_holder "$1" "$number" 2379 member list; done
}
# By the TLS alert, so that a host which is only slow or down does not count.
is_shut_out() { # HOLDER NUMBER...
  local number
  for number in "${@:2}"; do
    eventually "host $number refuses $1" fails_with revoked as_holder "$1" "$number" 2379 --command-timeout=1s member list
  done
}
has_ended() { # HOLDER NUMBER...
  is_shut_out "$@"
  check "$1 is not renewed" fails_with revoked renew_holder "$1" --issuer "https://${addresses[$2]}:2382"
}

# Beside a member, as its user, and without a flag for the revocation list.
start_proxy() { # NUMBER ISSUING-NUMBER
  local pki=/etc/etcd/pki own=/etc/etcd/proxy
  run_on "$2" "etcd cert issue client proxy --no-common-name --out /root/proxy$1"
  mv "$(host_root "$2")/root/proxy$1" "$(host_root "$1")$own"
  run_on "$1" "chown -R etcd $own
    systemd-run --unit etcd-proxy --uid etcd etcd grpc-proxy start --listen-addr ${addresses[$1]}:23790 \
    --endpoints https://${addresses[$1]}:2379 --cacert $pki/ca.crt --cert $own/proxy.crt --key $own/proxy.key \
    --cert-file $pki/server.crt --key-file $pki/server.key --trusted-ca-file $pki/client-ca.crt"
}
put_by_proxy() { as_holder "$1" "$2" 23790 --user visitor:secret "${@:3}" put proxied "$1"; } # HOLDER NUMBER FLAG...

revoke_behind_proxies() { # REVOKING-NUMBER PROXY-NUMBER...
  local number
  run_on "$1" 'etcdctl user add visitor:secret; etcdctl user grant-role visitor root'
  issue_client stolen "$1"
  issue_client honest "$1"
  for number in "${@:2}"; do
    start_proxy "$number" "$1"
    eventually "a client writes through the proxy of host $number" put_by_proxy stolen "$number"
  done
  run_on "$1" 'etcd cert revoke stolen'
  is_shut_out stolen "${@:2}"
  for number in "${@:2}"; do
    eventually "the proxy of host $number refuses it" fails_with revoked put_by_proxy stolen "$number" --command-timeout=1s
    eventually "and serves another" put_by_proxy honest "$number"
    run_on "$number" 'systemctl stop etcd-proxy'
  done
}
