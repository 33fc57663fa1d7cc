use std::time::Instant;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// A deadline table with a manually advanced clock.
struct Fixture {
    table: Deadlines,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        let now = Instant::now();
        Self { table: Deadlines::new(now, Some(CHECKPOINT_EVERY)), now }
    }

    /// Advances the clock in half-second steps, as a healthy member does.
    fn pass(&mut self, time: Duration) {
        let half = SECOND / 2;
        for _ in 0..time.as_millis() / half.as_millis() {
            self.now += half;
            assert_eq!(self.table.advance(self.now), Duration::ZERO);
        }
    }

    fn due(&mut self) -> Vec<i64> {
        self.table.due(500).iter().map(|id| id.0).collect()
    }
}

#[test]
fn leases_end_in_the_order_of_their_deadlines() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 5, 0);
    fixture.table.grant(LeaseId(2), 3, 0);
    assert!(fixture.table.deadline(LeaseId(2)) < fixture.table.deadline(LeaseId(1)));
    fixture.pass(2 * SECOND);
    assert!(fixture.due().is_empty());
    assert_eq!(fixture.table.remaining(LeaseId(1)), Some((3, 5)));
    fixture.pass(SECOND);
    assert_eq!(fixture.due(), [2]);
    fixture.pass(2 * SECOND);
    assert_eq!(fixture.due(), [1]);
    assert_eq!(fixture.table.remaining(LeaseId(1)), Some((0, 5)));
}

#[test]
fn a_renewed_lease_lives_on_and_an_ended_one_does_not() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 2, 0);
    fixture.pass(SECOND);
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Alive(2, false));
    fixture.pass(SECOND);
    assert!(fixture.due().is_empty());
    fixture.pass(SECOND);
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Ending);
    assert_eq!(fixture.due(), [1]);
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Ending);
    fixture.table.revoke(LeaseId(1));
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Unknown);
}

#[test]
fn an_unapplied_revocation_is_retried() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 1, 0);
    fixture.pass(SECOND);
    assert_eq!(fixture.due(), [1]);
    assert!(fixture.due().is_empty());
    fixture.pass(3 * SECOND);
    assert_eq!(fixture.due(), [1]);
    fixture.table.revoke(LeaseId(1));
    fixture.pass(10 * SECOND);
    assert!(fixture.due().is_empty());
}

#[test]
fn a_paused_member_does_not_end_leases() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 60, 0);
    fixture.now += 3600 * SECOND;
    let lost = fixture.table.advance(fixture.now);
    assert_eq!(lost, 3600 * SECOND - MAX_STEP);
    assert!(fixture.due().is_empty());
    assert_eq!(fixture.table.remaining(LeaseId(1)), Some((58, 60)));
    fixture.pass(58 * SECOND);
    assert_eq!(fixture.due(), [1]);
}

#[test]
fn a_new_leader_starts_every_lease_anew() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 10, 0);
    fixture.table.grant(LeaseId(2), 1000, 0);
    fixture.table.checkpointed(LeaseId(2), 7);
    fixture.pass(10 * SECOND);
    fixture.table.promote(SECOND);
    assert!(fixture.due().is_empty());
    assert_eq!(fixture.table.remaining(LeaseId(1)), Some((11, 10)));
    assert_eq!(fixture.table.remaining(LeaseId(2)), Some((8, 1000)));
    fixture.table.promote(SECOND);
    fixture.pass(8 * SECOND);
    assert_eq!(fixture.due(), [2]);
    fixture.table.revoke(LeaseId(2));
    fixture.pass(3 * SECOND);
    assert_eq!(fixture.due(), [1]);
}

#[test]
fn many_leases_of_a_new_leader_end_over_time() {
    let mut fixture = Fixture::new();
    for id in 0..3000 {
        fixture.table.grant(LeaseId(id), 10, 0);
    }
    fixture.table.promote(Duration::ZERO);
    fixture.pass(10 * SECOND);
    let mut ended = fixture.table.due(usize::MAX).len();
    assert!(ended < 10, "{ended} leases ended at once");
    fixture.now += SECOND / 128;
    fixture.table.advance(fixture.now);
    ended += fixture.table.due(usize::MAX).len();
    assert!((700..=760).contains(&ended), "{ended} leases ended in 1/128 of a second");
    fixture.pass(4 * SECOND);
    let all: std::collections::HashSet<_> = fixture.table.due(usize::MAX).into_iter().collect();
    assert_eq!(all.len(), 3000, "those not revoked yet are handed out again");
}

#[test]
fn an_id_that_is_used_again_is_a_new_lease() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 2, 0);
    fixture.table.revoke(LeaseId(1));
    fixture.table.grant(LeaseId(1), 5, 0);
    fixture.pass(5 * SECOND);
    assert_eq!(fixture.due(), [1]);
    assert!(fixture.due().is_empty());
}

#[test]
fn a_round_is_bounded() {
    let mut fixture = Fixture::new();
    for id in 0..1200 {
        fixture.table.grant(LeaseId(id), 1, 0);
    }
    fixture.pass(SECOND);
    assert_eq!(fixture.table.due(500).len(), 500);
    assert_eq!(fixture.table.due(500).len(), 500);
    assert_eq!(fixture.table.due(500).len(), 200);
}

#[test]
fn long_leases_are_checkpointed_and_short_ones_are_not() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 1000, 0);
    fixture.table.grant(LeaseId(2), 300, 0);
    fixture.pass(299 * SECOND);
    assert!(fixture.table.due_checkpoints(1000).is_empty());
    fixture.pass(SECOND);
    assert_eq!(fixture.table.due_checkpoints(1000), [(LeaseId(1), 700)]);
    // A lease renewal may come before the lease's checkpoint commits, and must still clear it.
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Alive(1000, true));
    fixture.pass(300 * SECOND);
    assert_eq!(fixture.table.due_checkpoints(1000), [(LeaseId(1), 700)]);
}

#[test]
fn a_long_lease_is_checkpointed_by_every_leader() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 500, 200);
    fixture.table.promote(SECOND);
    fixture.pass(100 * SECOND);
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Alive(500, true));
    fixture.pass(200 * SECOND);
    assert_eq!(fixture.table.due_checkpoints(1000), [(LeaseId(1), 300)]);
}

#[test]
fn revoked_leases_leave_nothing_behind() {
    let mut fixture = Fixture::new();
    for id in 0..10_000 {
        fixture.table.grant(LeaseId(id), 1_000_000, 0);
        fixture.table.revoke(LeaseId(id));
    }
    assert!(fixture.table.expiry.len() <= SPREAD_FROM + 1, "{}", fixture.table.expiry.len());
    assert!(fixture.table.checkpoints.len() <= SPREAD_FROM + 1);
}

#[test]
fn a_leader_that_resumes_its_term_renews_no_lease_whose_revocation_may_commit() {
    let mut fixture = Fixture::new();
    fixture.table.grant(LeaseId(1), 2, 0);
    fixture.table.grant(LeaseId(2), 2, 0);
    fixture.pass(2 * SECOND);
    assert_eq!(fixture.due(), [1, 2]);
    assert!(fixture.table.begin_revoke(LeaseId(1)));
    fixture.table.resume(SECOND);
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Ending);
    assert_eq!(fixture.due(), [1]);
    assert!(!fixture.table.begin_revoke(LeaseId(2)));
    assert_eq!(fixture.table.renew(LeaseId(2)), Renewed::Alive(2, false));
    fixture.table.promote(SECOND);
    assert_eq!(fixture.table.renew(LeaseId(1)), Renewed::Alive(2, false));
}

#[test]
fn a_lease_that_was_granted_again_unnoticed_inherits_nothing() {
    let mut fixture = Fixture::new();
    let lease = Lease { id: LeaseId(1), ttl: 2, remaining: 0 };
    fixture.table.track(lease, 1);
    fixture.pass(2 * SECOND);
    fixture.table.track(lease, 1);
    assert!(fixture.table.begin_revoke(lease.id));
    fixture.table.track(lease, 2);
    assert!(!fixture.table.begin_revoke(lease.id));
    assert_eq!(fixture.table.remaining(lease.id), Some((2, 2)));
}
