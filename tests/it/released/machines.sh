# What tests/released/make-cluster and check-cluster.sh share. Both run in namespaces of their own, where each machine is a
# directory of /srv, and the machine dbN has the ports N2379, N2380 and N2382. They set `version` to the sample's release.
# shellcheck shell=bash disable=SC2034,SC2154

declare -A pids

since() { printf '%s\n' "$1" "$version" | sort --version-sort --check=quiet; }

# Before 0.15.1, the samples have only the first machine's issuer.
if since 0.15.1; then issuer=db3; else issuer=db1; fi

url() { echo "https://127.0.0.1:${1: -1}$2"; } # MACHINE PORT

fail() {
  echo "FAILED: $*" >&2
  tail -n 15 /srv/logs/* >&2
  exit 1
}

# Replaces the shell with a command that has the machine's directory and host name.
exec_on() { # MACHINE COMMAND...
  mkdir -p "/srv/$1"
  cd "/srv/$1" || exit
  # shellcheck disable=SC2016 # for the inner shell
  exec unshare --uts sh -c 'hostname "host-$0" && exec "$@"' "$@"
}

on() { (exec_on "$1" etcd "${@:2}" --pki-dir=pki); } # MACHINE ARGUMENT...

# Runs etcdctl at a member, with a certificate from a machine's directory.
as() { # MACHINE/CLIENT MEMBER ARGUMENT...
  local pki=/srv/${1%/*}/pki name=${1#*/}
  (exec_on "$2" etcdctl --endpoints="$(url "$2" 2379)" --dial-timeout=30s --command-timeout=30s \
    --cacert="$pki/ca.crt" --cert="$pki/clients/$name.crt" --key="$pki/clients/$name.key" "${@:3}")
}

# In the oldest sample, only the first machine has this certificate.
admin() { # MEMBER ARGUMENT...
  if [[ -e /srv/$1/pki/clients/admin.crt ]]; then as "$1/admin" "$@"; else as db1/admin "$@"; fi
}

# Repeats a command until it succeeds, and prints the output of that attempt.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/srv/logs/attempt 2>/srv/logs/attempt-errors; do
    ((SECONDS < deadline)) || fail "waited in vain for: $*"
    sleep 0.3
  done
  cat /srv/logs/attempt
}

prints() { # TEXT COMMAND...
  local output
  output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
  echo "expected a success with \"$1\" of: ${*:2}"$'\n'"$output" >&2
  return 1
}

refuses() { # TEXT COMMAND...
  local output
  ! output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] && return
  echo "expected a failure with \"$1\" of: ${*:2}"$'\n'"$output" >&2
  return 1
}

is_served() { eventually as "$1" "$2" get first >/dev/null; } # MACHINE/CLIENT MEMBER

# By the TLS alert, so that a member that is only slow or down does not count.
is_shut_out() { eventually refuses revoked as "$1" "$2" --command-timeout=500ms get first; } # MACHINE/CLIENT MEMBER

has_voters() { [[ $(admin "$1" member list | grep -c ', started, .*false$') == "$2" ]]; } # MEMBER COUNT

start() { # MACHINE
  exec_on "$1" etcd --config-file=etcd.conf.yml >>"/srv/logs/$1" 2>&1 &
  pids[$1]=$!
}

start_issuer() { # MACHINE
  local flags=(--pki-dir=pki --listen="$(url "$1" 2382)" --endpoints="$(url "$1" 2379)")
  if since 0.15.1; then flags=(--pki-dir=pki-issuer --advertise="$(url "$1" 2382)" "${flags[@]:1}"); fi
  : >"/srv/logs/$1-issuer"
  exec_on "$1" etcd cert serve "${flags[@]}" >>"/srv/logs/$1-issuer" 2>&1 &
  pids[$1-issuer]=$!
  eventually grep -q 'serving certificates' "/srv/logs/$1-issuer"
}

stop() { # SIGNAL MACHINE...
  local machine process
  for machine in "${@:2}"; do
    for process in "$machine-issuer" "$machine"; do
      [[ -v pids[$process] ]] || continue
      kill -s "$1" "${pids[$process]}" 2>/dev/null || true
      wait "${pids[$process]}" 2>/dev/null || true
      unset "pids[$process]"
    done
  done
}

url_flags() { # MACHINE
  printf -- '--%s\n' {listen,advertise}-client-urls="$(url "$1" 2379)" {listen,initial-advertise}-peer-urls="$(url "$1" 2380)"
}

token() { on "$1" cert token create --issuer="$(url "$1" 2382)" --role="$2" --name="$3" "${@:4}"; } # ISSUER ROLE NAME FLAG...

# Copies a machine's certificates without the keys of any CA.
copy_certificates() { # MACHINE COPY
  mkdir -p "$2/pki"
  cp -a "$1"/pki/{ca.crt,issuer.json,clients} "$2/pki"
}

has_shared_name() { prints etcd.example.org openssl x509 -in "$1/pki/server.crt" -noout -text; } # MACHINE

serial_of() { openssl x509 -noout -serial -in "$1" | cut -d= -f2 | tr A-F a-f; } # FILE

serials() { on "$1" cert list --output=json | grep -Po '"serial": *"\K\w+' | sort; } # ISSUER

# The keys with their revisions and leases, the leases, the users and the roles. Every release prints these alike.
contents() { # MEMBER
  admin "$1" get --from-key a -w json | grep -o '"kvs":.*' &&
    admin "$1" lease list && admin "$1" user list && admin "$1" user get ann && admin "$1" role get reader &&
    admin "$1" auth status
}

# The revision and the hash of the history up to it.
history_hash() { admin "$1" endpoint hashkv -w json | grep -Eo '"(revision|hash|compact_revision)":-?[0-9]+'; } # MEMBER
