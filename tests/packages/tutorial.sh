# Runs the blocks of docs/tutorial.md in order on three hosts, and checks what the reader ends up with.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

# Keeps the transcript only if the output matches.
block_prints() { # NUMBER BLOCK PATTERN
  local printed
  cp "$2" "$(host_root "$1")/guest/block"
  printed=$(on "$1" bash /guest/play.sh /guest/block) || return
  # shellcheck disable=SC2053 # it is a pattern
  [[ $printed == $3 ]] || { echo "$printed"; return 1; }
  keep_transcript "$transcripts" "$2" <<<"$printed"
}

# A reader pauses between steps. The test instead repeats the idempotent blocks until the hosts have caught up.
run_tutorial_block() { # BLOCK
  local number=${1##*db} pattern
  case $(cat "$1") in
  *'member list'*) pattern='*started*false*started*false*started*false' ;;
  *'archive list'*) pattern='*restorable: revision*' ;;
  *'archive history'*) pattern='*DELETE*DELETE*' ;;
  *'doctor ||'*) pattern='*2 of 3*member-down*db3*etcd rejoin*exit code 2' ;;
  *'doctor |'*) pattern='1 machine*3 of 3*' ;;
  *' put '* | *' get '*) pattern='*' ;;
  *)
    play_on "$number" "$1"
    return
    ;;
  esac
  eventually "on host $number: $(head -n 1 "$1" | cut -c 1-70)" block_prints "$number" "$1" "$pattern"
}

# The helpers of life.sh then connect with the application's certificate.
become_the_application() {
  local pki
  pki=$(host_root 2)/etc/shop/etcd
  mkdir "$work/hosts/client"
  cp "$pki/ca.crt" "$work/hosts/client/"
  cp "$pki/clients/shop.crt" "$work/hosts/client/writer.crt"
  cp "$pki/clients/shop.key" "$work/hosts/client/writer.key"
}
has_tutorial_keys() { holds "$1" greeting hello && holds "$1" shop/currency EUR && holds "$1" shop/status open; }

# The tutorial leaves the root CA's key on db1, which is enough to recover from the loss of every issuer.
recover_lost_issuers() {
  local number
  cp "$(host_root 1)/etc/etcd/pki-issuer/ca/root.key" "$(host_root 2)/root/"
  for number in 1 2 3; do run_on "$number" 'systemctl stop etcd-issuer; find /etc/etcd/pki-issuer -mindepth 1 -delete'; done
  play_on 2 "$blocks/recover"
  eventually "host 3 renews its certificates at the new issuer" on 3 etcd cert renew --force
  eventually "the application's certificate still works" has_tutorial_keys 3
}

follow_the_tutorial() {
  local block number
  work=$work/tutorial
  wire=$wire-tut
  mkdir "$work"
  prepare_hosts
  for number in 1 2 3; do new_host "$number"; done
  power_on 1 2 3
  for block in "$blocks"/tutorial/*; do run_tutorial_block "$block"; done

  become_the_application
  eventually "the cluster has three voters" has_voters 3 3
  for number in 1 2 3; do
    eventually "the application reads every key from host $number" has_tutorial_keys "$number"
    check "host $number starts etcd at boot" on "$number" systemctl is-enabled etcd
  done
  eventually "the hashes are equal" hashes_are_equal 1
  check "the application's certificate will be renewed" on 2 systemctl is-active etcd-applications.timer
  eventually "the archive is intact" on 1 etcdctl archive verify --archive /var/lib/etcd-archive
  recover_lost_issuers
}
