# The procedures of docs/operate/members.md and the manual's short checks, on the running hosts db1, db2 and db3.
# shellcheck shell=bash disable=SC2154 # run and hosts.sh set the variables

# These blocks change nothing, so a block that times out on a busy machine is repeated.
inspect_members() {
  play_on 2 "$blocks/binary-version"
  play_on 2 "$blocks/show-settings"
  eventually "every member is healthy" play_on 2 "$blocks/cluster-health"
  eventually "host 2 is healthy" play_on 2 "$blocks/member-health"
  eventually "host 2 lists the members" play_on 2 "$blocks/list-members"
}

add_fourth_member() {
  new_host 4
  power_on 4
  play_on 2 "$blocks/token-for-db4"
  play_on 4 "$blocks/join-by-token"
  eventually "four members vote" has_voters 4 4
  eventually "the new member has the cluster's data" holds 4 first day
  eventually "host 4 runs an issuer" on 4 systemctl is-active etcd-issuer
}

retire_third_machine() {
  local before
  before=$(state_of_hosts 3)
  eventually "host 3 previews its departure" play_on 3 "$blocks/preview-leave"
  check "the preview leaves the process, certificates and settings alone" diff <(echo "$before") <(state_of_hosts 3)
  eventually "four members still vote" has_voters 3 4
  play_on 3 "$blocks/leave"
  eventually "three voters remain" has_voters 2 3
  has_retired 3
  eventually "the remaining members take writes" at 4 put retired db3
}

lists_member() { at "$1" member list | grep -F -- "$2"; } # NUMBER TEXT
move_fourth_member() {
  local entry=$work/hosts/db4.entry
  eventually "db4 is listed at its first address" save_output "$entry" lists_member 2 "db4, https://${addresses[4]}:2380"
  power_off 4
  set_address 4 10.0.0.9
  power_on 4
  eventually "the other members take writes" at 2 put moved db4
  eventually "the moved member names the command" has_logged 4 'etcd rejoin'
  play_on 4 "$blocks/move-member"
  eventually "db4 votes at the new address, with the same ID" lists_member 2 "$(sed 's/10\.0\.0\.8/10.0.0.9/g' "$entry")"
  eventually "three members vote" has_voters 4 3
  check "no data was set aside" test -z "$(on 4 find /var/lib/etcd -name set-aside)"
  eventually "the moved member has the old data" holds 4 first day
  eventually "and the write that it missed" holds 4 moved db4
}
save_output() { "${@:2}" >"$1"; } # FILE COMMAND...

change_members() {
  local began=$SECONDS
  inspect_members
  add_fourth_member
  retire_third_machine
  move_fourth_member
  say "ok: a member was added, one retired and one moved in $((SECONDS - began)) s"
}
