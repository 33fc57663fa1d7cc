//! Certificate policies (RFC 5280, section 6.1), for a verifier that accepts any policy.
//!
//! Such a verifier only needs to know whether some policy holds for the whole path when a CA
//! requires that. So the deepest level of the RFC's policy tree is enough, as a set.

use std::collections::BTreeSet;

use super::Refusal;
use super::extensions::{
    Extensions, INHIBIT_ANY_POLICY, POLICIES, POLICY_CONSTRAINTS, POLICY_MAPPINGS,
};
use etcd_base::types::der;

const ANY_POLICY: &[u8] = &[0x55, 0x1d, 32, 0];
const REQUIRE_EXPLICIT_POLICY: u8 = 0x80;
const INHIBIT_POLICY_MAPPING: u8 = 0x81;

struct State<'a> {
    /// The policies that the next certificate can continue.
    valid: BTreeSet<&'a [u8]>,
    /// How many more certificates may follow before the path needs a policy.
    until_required: u8,
    /// How many more certificates may map policies.
    may_map: u8,
    /// How many more certificates may use `anyPolicy`.
    may_use_any: u8,
}

/// Checks a path from the leaf to the trusted CA, whose own policies do not count.
pub(super) fn check(path: &[Extensions<'_>]) -> Result<(), Refusal> {
    let [leaf, intermediates @ .., _trusted] = path else { return Ok(()) };
    let valid = BTreeSet::from([ANY_POLICY]);
    let mut state =
        State { valid, until_required: u8::MAX, may_map: u8::MAX, may_use_any: u8::MAX };
    for ca in intermediates.iter().rev() {
        state.intersect(ca, ca.is_self_issued)?;
        state.map(ca)?;
        if !ca.is_self_issued {
            state.count_down();
        }
        state.constrain(ca)?;
    }
    state.intersect(leaf, false)?;
    state.count_down();
    state.constrain(leaf)?;
    if state.until_required == 0 && state.valid.is_empty() { Err(Refusal::Policy) } else { Ok(()) }
}

impl<'a> State<'a> {
    fn intersect(
        &mut self,
        certificate: &Extensions<'a>,
        is_self_issued_ca: bool,
    ) -> Result<(), Refusal> {
        let mut own = BTreeSet::new();
        for (_, information) in certificate.elements(POLICIES)? {
            own.insert(der::read(information).ok_or(Refusal::Malformed)?.1);
        }
        let continues_all = own.remove(ANY_POLICY) && (self.may_use_any > 0 || is_self_issued_ca);
        own.retain(|policy| self.allows(policy));
        if !continues_all {
            self.valid.clear();
        }
        self.valid.append(&mut own);
        Ok(())
    }

    fn allows(&self, policy: &[u8]) -> bool {
        self.valid.contains(policy) || self.valid.contains(ANY_POLICY)
    }

    /// Replaces the policies that a CA maps. If it may not map them, they end here.
    fn map(&mut self, ca: &Extensions<'a>) -> Result<(), Refusal> {
        let mut kept = self.valid.clone();
        let mut mapped = BTreeSet::new();
        for (_, mapping) in ca.elements(POLICY_MAPPINGS)? {
            let [(_, from), (_, to)] = der::all(mapping).unwrap_or_default()[..] else {
                return Err(Refusal::Malformed);
            };
            if [from, to].contains(&ANY_POLICY) {
                return Err(Refusal::Malformed);
            }
            kept.remove(from);
            if self.may_map > 0 && self.allows(from) {
                mapped.insert(to);
            }
        }
        self.valid = &kept | &mapped;
        Ok(())
    }

    fn count_down(&mut self) {
        for count in [&mut self.until_required, &mut self.may_map, &mut self.may_use_any] {
            *count = count.saturating_sub(1);
        }
    }

    fn constrain(&mut self, certificate: &Extensions<'_>) -> Result<(), Refusal> {
        for (tag, limit) in certificate.elements(POLICY_CONSTRAINTS)? {
            match tag {
                REQUIRE_EXPLICIT_POLICY => lower(&mut self.until_required, limit),
                INHIBIT_POLICY_MAPPING => lower(&mut self.may_map, limit),
                _ => return Err(Refusal::Malformed),
            }
        }
        if let Some(extension) = certificate.get(INHIBIT_ANY_POLICY) {
            lower(&mut self.may_use_any, der::read(extension.value).ok_or(Refusal::Malformed)?.1);
        }
        Ok(())
    }
}

/// Lowers a count to a big-endian integer. No path is as long as one that exceeds a byte.
fn lower(count: &mut u8, limit: &[u8]) {
    let limit = limit.iter().fold(0, |high, byte| if high == 0 { *byte } else { u8::MAX });
    *count = limit.min(*count);
}
