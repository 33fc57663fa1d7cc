//! Feature gates and the syntax of `--feature-gates`.

use super::process::General;
use crate::schema::settings;
use crate::stack::Stack;
use crate::value::{AlphaGate, Bool, Kind, Stage, words};
use etcd_base::types::go_formats::syntax as go_syntax;

/// Each maturity stage of feature gates, the name that sets all its gates, and its metrics label.
const STAGES: [(Stage, &str, &str); 2] =
    [(Stage::Alpha, "AllAlpha", "ALPHA"), (Stage::Beta, "AllBeta", "BETA")];

/// The state of one feature gate, for the metric `etcd_server_feature_enabled`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gate {
    /// The feature gate's name in `--feature-gates`.
    pub name: &'static str,
    /// The feature gate's maturity: `ALPHA` or `BETA`.
    pub stage: &'static str,
    /// Whether the feature gate is enabled.
    pub on: bool,
}

settings! {
    /// Feature gates and unsafe options.
    pub struct Features in Other {
        /// Disable fsync. Unsafe: a power failure loses acknowledged writes.
        pub unsafe_no_fsync: bool = Bool("unsafe-no-fsync", "false");
        /// Replicate the remaining TTL of leases, so that a new leader does not reset leases to
        /// their full TTL.
        pub lease_checkpoint: bool = AlphaGate("LeaseCheckpoint", "false")
            .aliases(&["experimental-enable-lease-checkpoint"]);
        /// Keep the remaining TTL of leases across restarts; needs LeaseCheckpoint.
        pub lease_checkpoint_persist: bool = AlphaGate("LeaseCheckpointPersist", "false")
            .aliases(&["experimental-enable-lease-checkpoint-persist"])
            .no_effect("lease checkpoints always survive a restart in etcd in Rust")
            as LEASE_CHECKPOINT_PERSIST;
        /// Dial other members from the first IP address in --initial-advertise-peer-urls that is
        /// neither loopback nor unspecified.
        pub set_member_local_addr: bool = AlphaGate("SetMemberLocalAddr", "false");
        /// Accept LeaseRevoke requests even when an overloaded member rejects other requests with
        /// "too many requests". Unlike in the Go etcd, this behaviour is on unless you explicitly
        /// set the gate to false.
        pub priority_request: bool = AlphaGate("PriorityRequest", "false")
            as PRIORITY_REQUEST;
    }
    derived {
        /// Every feature gate, including `AllAlpha` and `AllBeta`.
        pub gates: Vec<Gate>,
        /// Whether `PriorityRequest` was turned off explicitly. Unlike in etcd, lease revocations
        /// have priority when the gate is not given.
        pub priority_request_disabled: bool,
    }
}

fn names_of(stage: Stage) -> impl Iterator<Item = &'static str> {
    super::all().filter(move |setting| setting.kind == Kind::Gate(stage)).map(|gate| gate.name)
}

pub(super) fn gates(stack: &Stack) -> Vec<Gate> {
    let values = stack.values();
    let list = words(&General::FEATURE_GATES.get(stack));
    let mut gates = Vec::new();
    for (stage, all, label) in STAGES {
        let mut listed = list.iter().filter_map(|item| item.split_once('='));
        let on = listed
            .any(|(name, on)| name.trim() == all && go_syntax::boolean(on.trim()) == Some(true));
        gates.push(Gate { name: all, stage: label, on });
        for name in names_of(stage) {
            let on = values.get(name).and_then(|value| value.to_bool()).unwrap_or_default();
            gates.push(Gate { name, stage: label, on });
        }
    }
    gates
}

/// Parses `Name=true,Other=false`. Gates that are set through `AllAlpha` or `AllBeta` come first,
/// so that a gate which is named overrides its stage. The error texts are etcd's.
pub(crate) fn parse_gates(text: &str) -> Result<Vec<(&'static str, bool)>, String> {
    let mut by_stage = Vec::new();
    let mut by_name = Vec::new();
    for item in words(text) {
        let (name, value) =
            item.split_once('=').ok_or_else(|| format!("missing bool value for {item}"))?;
        let name = name.trim();
        let value = value.trim();
        let stage = STAGES.into_iter().find(|(_, all, _)| *all == name);
        let gate = super::named(name).filter(|setting| setting.is_gate());
        if stage.is_none() && gate.is_none() {
            return Err(format!("unrecognized feature gate: {name}"));
        }
        let on = go_syntax::boolean(value).ok_or_else(|| {
            format!(
                "invalid value of {name}={value}, err: strconv.ParseBool: parsing {value:?}: \
                 invalid syntax"
            )
        })?;
        if let Some((stage, ..)) = stage {
            by_stage.extend(names_of(stage).map(|gate| (gate, on)));
        }
        by_name.extend(gate.map(|gate| (gate.name, on)));
    }
    Ok([by_stage, by_name].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_gates_get_the_error_texts_of_etcd() {
        for (text, error) in [
            ("LeaseCheckpoint", "missing bool value for LeaseCheckpoint"),
            ("Nope=true", "unrecognized feature gate: Nope"),
            ("name=true", "unrecognized feature gate: name"),
            (
                "LeaseCheckpoint=x",
                "invalid value of LeaseCheckpoint=x, err: strconv.ParseBool: parsing \"x\": \
                 invalid syntax",
            ),
        ] {
            assert_eq!(parse_gates(text), Err(error.to_owned()));
        }
    }

    #[test]
    fn a_named_gate_overrides_its_stage() {
        let gates = parse_gates("LeaseCheckpoint=false,AllAlpha=true").unwrap();
        let last = |name: &str| gates.iter().rfind(|(gate, _)| *gate == name).map(|(_, on)| *on);
        assert_eq!(last("LeaseCheckpoint"), Some(false));
        assert_eq!(last("CompactHashCheck"), Some(true));
        assert_eq!(last("FastLeaseKeepAlive"), None);
    }
}
