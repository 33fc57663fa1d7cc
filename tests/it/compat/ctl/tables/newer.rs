//! Commands, flags and formats that etcd 3.5 does not have.

use crate::compat::ctl::script::{Line, line};

pub(super) const COMMANDS: &[Line] = &[
    line("options"),
    line("options --help"),
    line("downgrade"),
    line("downgrade enable --help"),
    line("downgrade cancel --help"),
    line("downgrade validate --help"),
    line("help bogus"),
    line("--bogus"),
    line("endpoint --bogus"),
    line("completion"),
    line("get a z --stream"),
    line("get a z --stream -w json --limit 1"),
    line("get a --stream --order descend"),
    line("member list --consistency s"),
    line("downgrade validate 3.6"),
    line("downgrade validate 3.6 -w json"),
    line("downgrade validate 3.6 -w fields"),
    line("downgrade validate 3.5"),
    line("downgrade validate"),
    line("downgrade enable 3.6 3.5"),
    line("downgrade cancel x"),
    line("lease list --hex -w fields"),
    line("alarm disarm -w fields"),
];

pub(super) const ROOT_ROLE: &[Line] = &[
    line("role add root"),
    line("role get root"),
    line("role get root -w json"),
    line("role grant-permission root read a"),
    line("role get root"),
];

/// `--hex` in the responses to membership changes.
pub(super) const HEX_MEMBERS: &[Line] = &[
    line("member add n2 --peer-urls=http://127.0.0.1:14480 --learner"),
    line("member list --hex -w json"),
    line("member update NEW --peer-urls=http://127.0.0.1:14481 --hex -w json"),
    line("member remove NEW --hex -w json"),
];
