"""main.py STORY: what happens to several hosts with the package. tests/packages/run has a part for each."""

import sys

from disasters import survive_disasters
from go_hosts import move_three_hosts
from hosts import set_up_namespaces
from identity import identify_on_new_cluster
from lab import Lab
from life import live_on_three_hosts, live_with_one_issuer
from rebooted import secure_after_reboots
from rights import rights_on_new_cluster, rights_on_upgraded_cluster
from role import run_the_role
from role_migration import migrate_by_role
from role_upgrade import upgrade_release_by_role
from rollout import roll_out
from transition import (
    secure_after_expiry,
    secure_other_setups,
    secure_own_ca,
    secure_plaintext,
    secure_twice,
    secure_with_a_lost_member,
    secure_without_key,
)
from trust import trust_new_cluster
from tutorial import follow_the_tutorial
from unattended import set_up_unattended
from under_patroni import secure_under_patroni

STORIES = {
    "hosts": live_on_three_hosts,
    "one_issuer": live_with_one_issuer,
    "disasters": survive_disasters,
    "tutorial": follow_the_tutorial,
    "unattended": set_up_unattended,
    "go_hosts": move_three_hosts,
    "trust": trust_new_cluster,
    "identity": identify_on_new_cluster,
    "rights": rights_on_new_cluster,
    "rights_upgraded": rights_on_upgraded_cluster,
    "ansible": run_the_role,
    "ansible_go": migrate_by_role,
    "ansible_newest": upgrade_release_by_role,
    "rollout": roll_out,
    "secure_plaintext": secure_plaintext,
    "secure_own_ca": secure_own_ca,
    "secure_without_key": secure_without_key,
    "secure_other_setups": secure_other_setups,
    "secure_rebooted": secure_after_reboots,
    "secure_twice": secure_twice,
    "secure_lost_member": secure_with_a_lost_member,
    "secure_expired": secure_after_expiry,
    "secure_patroni": secure_under_patroni,
}

set_up_namespaces()
lab = Lab()
try:
    STORIES[sys.argv[1]](lab)
except Exception:
    lab.tell()
    raise
