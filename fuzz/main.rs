//! Runs the target that `ETCD_FUZZ_TARGET` names. One program has all targets, because linking the
//! library takes long.
#![no_main]

use std::sync::LazyLock;

use etcd::fuzzing::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("ETCD_FUZZ_TARGET").unwrap_or_default();
    let Some((_, target)) = TARGETS.into_iter().find(|(known, _)| *known == name) else {
        eprintln!("set ETCD_FUZZ_TARGET to one of: {}", TARGETS.map(|(name, _)| name).join(" "));
        std::process::exit(2);
    };
    target
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| TARGET(bytes));
