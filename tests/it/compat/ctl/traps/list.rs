//! The quirks of etcd's `etcdctl`, by subject.

use super::Decision::{Fixed, Kept};
use super::Evidence::{Both, Lines, Test};
use super::{Trap, trap};
use crate::compat::ctl::script::line;

const SCRIPTS: &str = "scripts compare it, or pick their words from it";
const CODES: &str = "scripts branch on the exit code";
const CRASH: &str = "nobody depends on a crash";

const ALIKE: &str = "compat::ctl::etcdctl_output_matches_etcd_for_every_program_and_server";
const THREE: &str = "compat::ctl::three::etcdctl_output_matches_etcd_on_three_members";
const LEASE_BUGS: &str = "compat::ctl::leases::lease_and_lock_bugs_of_etcd_are_fixed";
const TXN_BUGS: &str = "compat::ctl::txn::txn_bugs_of_etcd_are_fixed";

const SETTINGS: &[Trap] = &[
    trap(
        "a flag and its variable together end the command",
        Fixed,
        "a flag is meant to override the variable, and no script relies on the error",
        Both(
            line("put flag x --hex").with(&[("ETCDCTL_HEX", "false")]),
            "Some(1)\n",
            "Some(0)\nOK\n",
        ),
    ),
    trap("an unknown variable ETCDCTL_… is a warning only", Kept, SCRIPTS, Lines(&["get a"])),
    trap(
        "variables are read only by commands that reach a server",
        Kept,
        "version and help work in whatever environment",
        Lines(&["version", "help get"]),
    ),
    trap(
        "only global flags have variables",
        Kept,
        "a variable ETCDCTL_PREFIX that was without effect must not begin to select keys",
        Lines(&["get a"]),
    ),
    trap(
        "an unknown command and an unknown flag are reported twice (3.5)",
        Kept,
        SCRIPTS,
        Lines(&["nonsense", "get a --nonsense", "version --bogus"]),
    ),
    trap(
        "a wrong word behind a group prints the group's help and ends with 0",
        Kept,
        CODES,
        Lines(&["snapshot bogus", "endpoint bogus", "completion bogus"]),
    ),
    trap(
        "several uses of --endpoints add up instead of replacing each other",
        Kept,
        "wrappers add endpoints to a command line",
        Lines(&["snapshot save --endpoints=127.0.0.1:1 s.db"]),
    ),
    trap(
        "--insecure-skip-tls-verify does nothing unless another flag selects TLS (3.5)",
        Fixed,
        "an https endpoint selects TLS too; other endpoints are unaffected",
        Test("ctl::connect::insecure_skip_tls_verify_works_with_an_https_endpoint_alone"),
    ),
    trap(
        "--debug prints the password",
        Fixed,
        "the output ends up in logs; we print the origin of each value instead",
        Both(
            line("get a --debug --user=u --password=secret"),
            "ETCDCTL_PASSWORD=secret",
            "ETCDCTL_PASSWORD=***",
        ),
    ),
    trap(
        "a --discovery-srv whose servers must all be left out goes on with --endpoints",
        Fixed,
        "it would contact a cluster that the user did not name",
        Test("ctl::srv_discovery::servers_are_found_by_their_records"),
    ),
    trap(
        "ETCDCTL_API=2 brings back the old commands",
        Kept,
        "Kubespray and the scripts of flannel run them",
        Test("operators::v2::commands::v2_commands_print_and_exit_as_those_of_etcd"),
    ),
    trap(
        "a secret that is typed quickly shows on the terminal",
        Fixed,
        "passwords must not be echoed",
        Test("compat::ctl::terminal::password_prompts_match_etcd"),
    ),
    trap(
        "prompting for a password without a terminal complains of stty",
        Fixed,
        "the secret is read all the same",
        Lines(&["user add asked", "--user u1 get foo"]),
    ),
    trap(
        "an interrupted command that had begun a file leaves it",
        Fixed,
        "a partial snapshot is useless",
        Test("ctl::tools::an_interrupted_snapshot_leaves_no_file"),
    ),
];

const FORMS: &[Trap] = &[
    trap(
        "commands that change something do so and only then refuse the output format, with 4",
        Kept,
        "the change is what scripts want; some ignore the code",
        Lines(&["put a 6 -w table", "del a -w table", "txn -w table", "role add r4 -w table"]),
    ),
    trap(
        "get --count-only sends the request and then refuses every form but fields",
        Kept,
        CODES,
        Lines(&["get a --prefix --count-only", "get a z --count-only -w json"]),
    ),
    trap(
        "64-bit numbers are JSON numbers, larger than some readers take",
        Kept,
        SCRIPTS,
        Lines(&["member list -w json", "get foo -w json"]),
    ),
    trap(
        "member list --hex -w json spells clientURLS so and leaves learners out",
        Kept,
        SCRIPTS,
        Lines(&["member list --hex -w json"]),
    ),
    trap(
        "sentences about members pad ids with blanks, lists do not",
        Kept,
        SCRIPTS,
        Lines(&["member remove NEW", "member list"]),
    ),
    trap(
        "new members without a name stand as =URL in ETCD_INITIAL_CLUSTER",
        Kept,
        SCRIPTS,
        Test("compat::ctl::etcdctl_output_matches_etcd_for_every_program_and_server"),
    ),
    trap(
        "a blank ends each alarm, a comma the state of a server without errors",
        Kept,
        SCRIPTS,
        Lines(&["alarm list", "endpoint status", "endpoint health"]),
    ),
    trap(
        "the fields of a role have two blanks behind PermType, and no bracket closes [k, <open ended>",
        Kept,
        SCRIPTS,
        Lines(&["role get r1 -w fields", "role get r1", "role revoke-permission r1 k --from-key"]),
    ),
    trap("move-leader -w json prints {}", Kept, SCRIPTS, Test(THREE)),
    trap(
        "endpoint health prints servers in the order in which they respond",
        Kept,
        "scripts must accept any order",
        Test(THREE),
    ),
    trap("member promote panics in every form but simple (3.5)", Fixed, CRASH, Test(THREE)),
    trap(
        "alarm disarm -w fields panics after the alarm is gone (3.5)",
        Fixed,
        CRASH,
        Both(line("alarm disarm -w fields"), "panic: ", "Some(0)\n\"ClusterID\" : "),
    ),
    trap(
        "endpoint status of 3.6 puts new columns between the old",
        Fixed,
        "scripts count columns: --emulated-version selects the columns, whatever the server sends",
        Test(
            "etcdctl::print::endpoints::tests::the_level_alone_selects_the_layout_of_endpoint_status",
        ),
    ),
    trap(
        "endpoint hashkv reports a failed server twice",
        Kept,
        SCRIPTS,
        Lines(&["endpoint hashkv -w simple --endpoints=127.0.0.1:1 --command-timeout=300ms"]),
    ),
];

const KEYS: &[Trap] = &[
    trap(
        "compaction of what is no number ends with 1, not with 128",
        Kept,
        CODES,
        Lines(&["compaction x", "compaction 0x2"]),
    ),
    trap(
        "del of a range without --range says that 3.6 will wait",
        Kept,
        "3.6 waits two seconds, in which scripts time out",
        Lines(&["del b d", "del b d --range"]),
    ),
    trap(
        "watch hands the values to its command inside Go's quotes",
        Kept,
        SCRIPTS,
        Test("ctl::watches_run_commands_with_the_event_in_the_environment"),
    ),
    trap(
        "watch prints progress as a line of its own in every form",
        Kept,
        SCRIPTS,
        Test("compat::ctl::watches::interactive_watches_match_etcd"),
    ),
    trap(
        "txn cuts words in single quotes to the number of words (3.5)",
        Fixed,
        "what is stored is not what was typed",
        Test(TXN_BUGS),
    ),
    trap("txn panics at conditions about leases", Fixed, CRASH, Test(TXN_BUGS)),
    trap("txn panics at an operator it does not know", Fixed, CRASH, Test(TXN_BUGS)),
    trap(
        "txn prints usage for a wrong flag, and waits for ever when it is given --help",
        Fixed,
        "we report the invalid line instead",
        Test(TXN_BUGS),
    ),
    trap(
        "txn passes over words behind a condition, and takes a quote that is never closed",
        Kept,
        "transactions in files were never parsed more strictly",
        Test(ALIKE),
    ),
];

const LEASES: &[Trap] = &[
    trap(
        "timetolive of no lease and keep-alive of one that ends succeed",
        Kept,
        CODES,
        Lines(&["lease timetolive 404", "lease keep-alive 1234"]),
    ),
    trap(
        "keep-alive --once of no lease ends with 2, other requests with 1",
        Kept,
        CODES,
        Lines(&["lease keep-alive 1234 --once"]),
    ),
    trap(
        "keep-alive takes a lease for expired when no server responds",
        Fixed,
        "a lease that lives is not expired; the code is that of a bad connection",
        Test(LEASE_BUGS),
    ),
    trap("revoke -w protobuf revokes and then fails", Fixed, "it has succeeded", Test(LEASE_BUGS)),
    trap(
        "lock and elect leave their lease behind",
        Fixed,
        "the lease only takes up space on the server",
        Test(LEASE_BUGS),
    ),
    trap(
        "a command goes on and succeeds after its lock is lost",
        Fixed,
        "another client may hold the lock by then",
        Test(LEASE_BUGS),
    ),
    trap(
        "a lock inside a lock sees the key of the outer one",
        Fixed,
        "a command that checks its lock checks the wrong one",
        Test(LEASE_BUGS),
    ),
    trap(
        "flags behind the name of a lock are etcdctl's unless two dashes stand before",
        Kept,
        "scripts have the dashes",
        Test("compat::ctl::leases::commands_run_under_locks_alike"),
    ),
];

const CLUSTER: &[Trap] = &[
    trap(
        "--cluster lists the members without the user (3.5.8)",
        Fixed,
        "later releases send it as well",
        Lines(&["--user u1:pw1 endpoint status -w table --cluster --command-timeout=300ms"]),
    ),
    trap(
        "a dead first endpoint makes status wait (3.5)",
        Fixed,
        "every server is queried on a connection of its own",
        Test("ctl::connect::endpoints_that_hang_refuse_or_are_gone_hold_nothing_up"),
    ),
    trap(
        "a wrong password ends with 2 and not with 1",
        Kept,
        CODES,
        Lines(&["--user root:bad get foo"]),
    ),
    trap(
        "auth enable makes the role root and gives it",
        Kept,
        "instructions for setting up users rely on it",
        Lines(&["auth enable"]),
    ),
    trap(
        "make-mirror says nothing when it is stopped, and dies of the signal",
        Kept,
        CODES,
        Test("compat::ctl::mirror::make_mirror_matches_etcd"),
    ),
    trap(
        "make-mirror fails at a transaction of more changes than the destination takes (3.5)",
        Fixed,
        "--max-txn-ops of 3.6 sends them in parts",
        Test("ctl::tools::a_mirror_splits_large_transactions"),
    ),
    trap(
        "an interrupted check datascale leaves its keys",
        Fixed,
        "the next one would refuse to begin",
        Test("ctl::tools::an_interrupted_check_leaves_nothing"),
    ),
    trap(
        "check draws its progress into the output",
        Fixed,
        "only people at a terminal want it, beside the output",
        Test("compat::ctl::mirror::check_perf_and_datascale_match_etcd"),
    ),
    trap(
        "completion powershell",
        Fixed,
        "refused: it cannot be tried where this tool runs",
        Both(
            line("completion powershell"),
            "Some(0)\n",
            "Some(4)\nError: completion for powershell",
        ),
    ),
];

pub(super) const ALL: &[&[Trap]] = &[SETTINGS, FORMS, KEYS, LEASES, CLUSTER];
