//! The responses in which ours differs from real etcd on purpose, by level. `metrics.rs` has such
//! lists for metrics, and `websocket.rs` names the one exchange that 3.7 does not serve.

use std::path::Path;

use etcd::types::version::Level;

use crate::compat::assert_same;
use crate::support::reference;

/// Compares records, except for the differences that are kept from the real etcd in `dir`.
pub(crate) fn assert_same_as(dir: &Path, expected: &[String], got: &[String]) {
    let mask = match reference::level_of(dir) {
        Level::V3_5 => mask_for_3_5,
        Level::V3_7 => mask_for_3_7,
    };
    let masked = |record: &[String]| record.iter().map(|line| mask(line)).collect::<Vec<_>>();
    assert_same(&masked(expected), &masked(got));
}

fn mask_for_3_5(line: &str) -> String {
    // Ours fills `hash_revision` at every level; an added field disturbs no client of 3.5.
    for (start, end) in [("hash_revision: ", " "), ("\"hash_revision\":", ",")] {
        if let Some((before, rest)) = line.split_once(start) {
            return [before, rest.split_once(end).unwrap().1].concat();
        }
    }
    line.to_owned()
}

fn mask_for_3_7(line: &str) -> String {
    // The alarms in `Status.errors` keep the spacing of 3.5. In 3.7 they are printed by
    // protobuf-go, which varies its spacing between builds on purpose.
    if line.starts_with("Some([") && line.contains("alarm:") {
        return line.replace(' ', "");
    }
    // For the role root ours lists the permissions that were granted, as 3.5 does, so that they can
    // be revoked. 3.7 lists one permission for all keys instead.
    if line.starts_with(r#"auth/role/get {"role":"root"}"#) {
        return line.split_once(r#""perm""#).unwrap().0.to_owned();
    }
    line.to_owned()
}
