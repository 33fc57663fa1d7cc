//! Tells a new installation from an existing one, for settings that an upgrade must not turn on.

use super::contents::Contents;
use super::record::Witness;
use crate::history::History;
use crate::origin::Origin;

/// Whether a release that keeps an origin has bootstrapped or restored the cluster, or is about to.
/// A member without data goes by its `witness`, if it has met another member.
pub fn is_new_cluster(contents: &Contents, witness: Option<&Witness>, bootstraps: bool) -> bool {
    let own = contents.data().map(|store| (store.lineage.history, &store.origin));
    match own.or(witness.map(|witness| (witness.lineage.history, &witness.origin))) {
        Some((_, Some(origin))) => !matches!(origin, Origin::Converted { .. }),
        Some((history, None)) => history == History::Blank,
        None => bootstraps,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use crate::history::Lineage;
    use etcd_base::types::identity::Identity;
    use etcd_base::types::ids::{ClusterId, MemberId};

    #[test]
    fn a_member_that_joins_decides_as_the_members_with_data_do() {
        for (origin, is_new) in
            [("bootstrapped", true), ("restored 5", true), ("converted 7", false), ("", false)]
        {
            let lineage = Lineage::of(History::Unnamed);
            let witness = Witness { lineage: lineage.clone(), origin: Origin::parse(origin) };
            let store = Contents::Member(Store {
                identity: Identity { member: MemberId(1), cluster: ClusterId(2) },
                lineage,
                origin: witness.origin.clone(),
                is_lost: false,
                exclusion: None,
                departure: Default::default(),
                is_replaced: false,
                damage: None,
            });
            assert_eq!(is_new_cluster(&store, None, false), is_new, "{origin}");
            for bootstraps in [false, true] {
                assert_eq!(is_new_cluster(&Contents::EMPTY, Some(&witness), bootstraps), is_new);
                assert_eq!(is_new_cluster(&Contents::EMPTY, None, bootstraps), bootstraps);
            }
        }
    }
}
