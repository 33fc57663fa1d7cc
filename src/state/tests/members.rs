//! Adding and removing members.

use super::support::Store;
use etcd_base::types::ids::MemberId;
use etcd_proto::internal::MemberAttributes;
use etcd_proto::internal::request::Op;
use etcd_storage::engine::Space;

fn publish(store: &mut Store, id: u64) {
    let attributes =
        MemberAttributes { member_id: id, name: format!("m{id}"), ..MemberAttributes::default() };
    store.run(Op::MemberAttributes(attributes)).result.unwrap();
}

/// IDs of the members that published attributes, and of those that were removed.
fn members(store: &Store) -> (Vec<u64>, Vec<u64>) {
    let members = store.reader.members();
    let published = members.iter().map(|(id, _)| id.0).collect();
    (published, members.removed().map(|id| id.0).collect())
}

#[test]
fn removed_member_ids_are_kept_permanently() {
    let mut store = Store::new();
    store.configure(&[1, 2, 3]);
    for id in [1, 2, 3] {
        publish(&mut store, id);
    }
    assert_eq!(members(&store), (vec![1, 2, 3], vec![]));
    // Replacing a member passes through a configuration with both the old and the new one.
    store.configure(&[1, 2, 3, 4]);
    assert_eq!(members(&store), (vec![1, 2, 3], vec![]));
    store.configure(&[1, 4]);
    assert_eq!(members(&store), (vec![1], vec![2, 3]));
    let mut store = store.reopen();
    assert_eq!(members(&store), (vec![1], vec![2, 3]));
    store.configure(&[4]);
    assert_eq!(members(&store), (vec![], vec![1, 2, 3]));
    assert!(store.reader.members().is_removed(MemberId(2)));
    assert!(!store.reader.members().is_removed(MemberId(4)));
    assert_eq!(store.machine.membership().unwrap(), "[4]");
}

#[test]
fn attributes_of_a_removed_member_are_ignored() {
    let mut store = Store::new();
    store.configure(&[1, 2]);
    store.configure(&[1]);
    publish(&mut store, 2);
    publish(&mut store, 1);
    assert_eq!(members(&store), (vec![1], vec![2]));
    assert_eq!(members(&store.reopen()), (vec![1], vec![2]));
}

#[test]
fn a_state_of_an_earlier_release_opens_and_learns_from_the_next_change() {
    let mut store = Store::new();
    store.configure(&[1, 2]);
    publish(&mut store, 1);
    for key in [&b"present"[..], b"removed"] {
        let mut batch = store.machine.engine.batch();
        batch.delete(Space::Members, key);
        batch.commit().unwrap();
    }
    let mut store = store.reopen();
    assert_eq!(members(&store), (vec![1], vec![]));
    store.configure(&[1, 3]);
    assert_eq!(members(&store), (vec![1], vec![]));
    store.configure(&[1]);
    assert_eq!(members(&store), (vec![1], vec![3]));
}
