use std::pin::pin;

use futures::{FutureExt, poll};

use super::Purpose::{LargeResponse, MediumResponse, Request, SmallResponse, Stream, Unread};
use super::*;

const MIB: usize = 1 << 20;

fn memory() -> Memory {
    Memory::of_size(256 * MIB)
}

fn used(memory: &Memory) -> usize {
    memory.pool.state.lock().used()
}

/// Reserves for one connection after another until the next would wait.
fn exhaust(memory: &Memory, purpose: Purpose, each: usize) -> Vec<Reservation> {
    std::iter::from_fn(|| memory.account().try_reserve(purpose, each).ok()).collect()
}

fn charge_all(account: &Account) -> Vec<Charge> {
    std::iter::from_fn(|| account.charge(MIB).ok()).collect()
}

#[test]
fn a_connection_may_charge_more_than_half_but_leaves_room_for_others_and_its_calls() {
    let memory = memory();
    let first = memory.account();
    let held = [charge_all(&first), charge_all(&memory.account())];
    assert_eq!(held.each_ref().map(Vec::len), [153, 31]);
    let refusal = first.charge(MIB).unwrap_err().to_string();
    for part in ["watchers and open calls hold 192 MB", "connection holds 160 MB", "--memory-limit"]
    {
        assert!(refusal.contains(part), "{refusal}");
    }
    assert!(first.charge_call(MIB).is_ok() && memory.open().unwrap().charge(MIB / 2).is_ok());
    drop(held);
    assert_eq!(used(&memory), 0);
}

#[test]
fn connections_fill_the_pool_at_last() {
    let memory = memory();
    let mut open: Vec<Account> = std::iter::from_fn(|| memory.open().ok()).collect();
    assert_eq!(open.len(), 4096);
    let last = open.pop().unwrap();
    assert!(last.charge_call(8 << 10).is_ok() && last.try_reserve(Request, MIB).is_ok());
    drop((open, last));
    assert_eq!(used(&memory), 0);
}

#[test]
fn a_health_check_gets_into_a_pool_that_has_shrunk_below_what_is_held() {
    let memory = memory();
    let _held = charge_all(&memory.account());
    memory.pool.update(|state| state.size = 32 * MIB);
    assert!(memory.open().unwrap().charge_call(8 << 10).is_ok());
}

#[test]
fn parts_of_a_charge_are_given_back_one_by_one() {
    let account = Account::with_room(100);
    let mut whole = account.charge(50).unwrap();
    assert!(whole.resize(101).is_err());
    let part = whole.split(30);
    assert_eq!((whole.bytes(), part.bytes(), whole.split(99).bytes()), (20, 30, 20));
    assert_eq!(account.held(), 30);
    drop(part);
    assert_eq!(account.held(), 0);
}

#[tokio::test]
async fn a_response_may_have_what_long_lived_state_leaves_and_waits_for_the_rest() {
    let memory = memory();
    let account = memory.account();
    let _watchers = memory.account().charge(24 * MIB + MAX_GRANTED).unwrap();
    let other = memory.account().reserve(MediumResponse, 3 * MIB).await;
    let mut largest = pin!(account.reserve(LargeResponse, usize::MAX));
    assert!(poll!(&mut largest).is_pending());
    drop(other);
    let largest = largest.await;
    assert_eq!(largest.bytes(), 200 * MIB);
    assert!(memory.account().charge(20 * MIB).is_ok());
}

#[tokio::test]
async fn every_small_purpose_has_a_reserve_in_a_full_pool() {
    let memory = memory();
    let _held = [exhaust(&memory, MediumResponse, 4 * MIB), exhaust(&memory, Unread, MIB)];
    assert!(used(&memory) > 256 * MIB);
    for purpose in [Request, Stream, SmallResponse] {
        assert_eq!(exhaust(&memory, purpose, MIB).len(), 8, "{purpose:?}");
    }
}

#[tokio::test]
async fn a_large_response_is_neither_starved_by_smaller_ones_nor_stops_them() {
    let memory = memory();
    let account = memory.account();
    let mut held = exhaust(&memory, MediumResponse, 20 * MIB);
    let mut large = pin!(account.reserve(LargeResponse, 200 * MIB));
    assert!(poll!(&mut large).is_pending());
    held.truncate(3);
    assert!(memory.account().try_reserve(MediumResponse, 20 * MIB).is_err());
    assert!(memory.account().try_reserve(SmallResponse, MIB).is_ok());
    held.pop();
    assert_eq!(large.await.bytes(), 200 * MIB);
}

#[tokio::test]
async fn a_slow_reader_behind_a_large_response_holds_up_no_other_connection() {
    let memory = memory();
    let [lister, slow] = [memory.account(), memory.account()];
    let _unsent = slow.reserve(SmallResponse, 100 * MIB).await;
    let mut large = pin!(lister.reserve(LargeResponse, 200 * MIB));
    let mut more = pin!(slow.reserve(SmallResponse, MIB));
    assert!(poll!(&mut large).is_pending() && poll!(&mut more).is_pending());
    assert!(memory.account().try_reserve(SmallResponse, MIB).is_ok());
}

#[tokio::test]
async fn a_connection_is_held_to_its_part_only_while_the_pool_is_short() {
    let memory = memory();
    let busy = memory.account();
    let held: Vec<_> = std::iter::from_fn(|| busy.try_reserve(SmallResponse, MIB).ok()).collect();
    assert_eq!(held.len(), 179);
    let mut next = pin!(busy.reserve(SmallResponse, MIB));
    assert!(poll!(&mut next).is_pending());
    assert!(!memory.pool.state.lock().is_wanted(SmallResponse));
    assert!(memory.account().try_reserve(MediumResponse, 30 * MIB).is_ok());
    memory.pool.update(|state| {
        state.size *= 2;
        state.capacity *= 2;
    });
    assert!(poll!(&mut next).is_ready());
}

#[tokio::test]
async fn connections_take_turns_and_small_requests_pass() {
    let memory = memory();
    let busy = memory.account();
    let other = memory.account();
    let mut held = exhaust(&memory, Request, usize::MAX);
    let mut first = pin!(busy.reserve(Request, usize::MAX));
    let mut second = pin!(busy.reserve(Request, usize::MAX));
    let mut later = pin!(other.reserve(Request, MIB));
    assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
    assert!(poll!(&mut later).is_pending());
    assert!(busy.try_reserve(Request, 2000).is_ok());
    held.pop();
    drop(first.await);
    assert!(poll!(&mut second).is_pending() && poll!(&mut later).is_ready());
    assert!(poll!(&mut second).is_ready());
}

#[tokio::test]
async fn parts_and_cancelled_waits_return_all_their_memory() {
    let memory = memory();
    let account = memory.account();
    let mut whole = account.reserve(Request, MIB).await;
    assert!(account.reserve(Request, usize::MAX).now_or_never().is_none());
    whole.merge(account.reserve(Request, 100).await);
    let part = whole.split(MIB + 10);
    whole.shrink(50);
    assert_eq!((whole.bytes(), account.reserved(Request)), (50, MIB + 60));
    let mut served_and_cancelled = Box::pin(account.reserve(Request, usize::MAX));
    assert!(poll!(&mut served_and_cancelled).is_pending());
    drop((whole, part, served_and_cancelled));
    assert_eq!((used(&memory), account.reserved(Request), account.waiting(Request)), (0, 0, 0));
    assert_eq!(Arc::strong_count(&account.inner), 1);
}

#[test]
fn unread_bytes_are_scarce_and_then_critical_before_they_are_refused() {
    let memory = memory();
    let account = memory.account();
    let mut held = Vec::new();
    let mut levels = Vec::new();
    while let Ok(more) = account.try_reserve(Unread, MIB) {
        held.push(more);
        levels.push((account.is_unread_scarce(), account.is_unread_critical()));
    }
    levels.dedup();
    assert_eq!(levels, [(false, false), (true, false), (true, true)]);
    assert!(memory.account().try_reserve(Unread, MIB).is_ok());
}
