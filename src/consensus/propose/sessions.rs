//! The leader's record of the batches that followers have forwarded, so that one which arrives again
//! is not appended again (client sessions; Raft thesis, section 6.3).
//!
//! The record is kept in memory and for one term. That is enough, because a batch is appended only
//! in the term that it names, and a restarted member never leads the same term again.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};

use parking_lot::Mutex;

use etcd_base::types::ids::MemberId;

/// Sessions that are kept for each member. Only one belongs to a running process; the others catch
/// calls of earlier runs that the network has delayed.
const MAX_SESSIONS: usize = 64;

/// Identifies a forwarded batch in all calls that carry it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchKey {
    pub(crate) term: u64,
    pub(crate) from: MemberId,
    pub(crate) session: u64,
    pub(crate) sequence: u64,
}

/// The forwarded batches of the newest term in which this member has led.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    term: u64,
    members: HashMap<MemberId, VecDeque<Session>>,
}

#[derive(Debug, Default)]
struct Session {
    id: u64,
    /// Batches with a lower sequence number are forgotten, and never appended.
    oldest: u64,
    /// The 1-based log index of each batch, by sequence number; 0 until it is committed.
    batches: BTreeMap<u64, u64>,
}

/// The right to append a forwarded batch. Dropping it passes that right to the next call.
#[must_use]
pub(crate) struct Claim<'a> {
    sessions: &'a Sessions,
    key: Option<BatchKey>,
}

impl Sessions {
    /// Claims a batch, and forgets those of its session that are numbered below `oldest`. If it must
    /// not be appended, the error is its 1-based log index, or 0 if that is not known.
    pub(crate) fn claim(&self, key: BatchKey, oldest: u64) -> Result<Claim<'_>, u64> {
        let mut state = self.0.lock();
        if key.term > state.term {
            *state = State { term: key.term, members: HashMap::new() };
        }
        if state.session(key).is_none() && key.term == state.term {
            let sessions = state.members.entry(key.from).or_default();
            sessions.push_front(Session { id: key.session, ..Session::default() });
            sessions.truncate(MAX_SESSIONS);
        }
        let session = state.session(key).ok_or(0_u64)?;
        session.oldest = session.oldest.max(oldest);
        session.batches.retain(|sequence, _| *sequence >= oldest);
        if key.sequence < session.oldest {
            return Err(0);
        }
        match session.batches.entry(key.sequence) {
            Entry::Occupied(known) => Err(*known.get()),
            Entry::Vacant(new) => {
                new.insert(0);
                Ok(Claim { sessions: self, key: Some(key) })
            }
        }
    }

    /// Records the 1-based index at which a claimed batch was committed.
    pub(crate) fn committed(&self, key: BatchKey, entry: u64) {
        let mut state = self.0.lock();
        if let Some(known) = state.session(key).and_then(|it| it.batches.get_mut(&key.sequence)) {
            *known = entry;
        }
    }

    /// Records that a claimed batch was not appended, so that it can be claimed again.
    pub(crate) fn release(&self, key: BatchKey) {
        if let Some(session) = self.0.lock().session(key) {
            session.batches.remove(&key.sequence);
        }
    }
}

impl State {
    fn session(&mut self, key: BatchKey) -> Option<&mut Session> {
        if key.term != self.term {
            return None;
        }
        self.members.get_mut(&key.from)?.iter_mut().find(|session| session.id == key.session)
    }
}

impl Claim<'_> {
    /// Leaves the batch claimed, because openraft has it.
    pub(crate) fn keep(mut self) {
        self.key = None;
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.key {
            self.sessions.release(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: BatchKey = BatchKey { term: 2, from: MemberId(1), session: 7, sequence: 5 };

    fn append(sessions: &Sessions, key: BatchKey, oldest: u64) -> Result<(), u64> {
        sessions.claim(key, oldest).map(Claim::keep)
    }

    #[test]
    fn a_batch_is_claimed_once_and_then_reports_its_entry() {
        let sessions = Sessions::default();
        assert_eq!(append(&sessions, KEY, 5), Ok(()));
        assert_eq!(append(&sessions, KEY, 5), Err(0));
        sessions.committed(KEY, 40);
        assert_eq!(append(&sessions, KEY, 5), Err(40));
        assert_eq!(append(&sessions, BatchKey { session: 8, ..KEY }, 5), Ok(()));
        assert_eq!(append(&sessions, BatchKey { from: MemberId(2), ..KEY }, 5), Ok(()));
        assert_eq!(append(&sessions, KEY, 5), Err(40));
    }

    #[test]
    fn a_batch_that_was_cancelled_or_refused_can_be_claimed_again() {
        let sessions = Sessions::default();
        drop(sessions.claim(KEY, 5));
        assert_eq!(append(&sessions, KEY, 5), Ok(()));
        sessions.release(KEY);
        assert_eq!(append(&sessions, KEY, 5), Ok(()));
    }

    #[test]
    fn a_delayed_copy_of_a_forgotten_batch_is_refused() {
        let sessions = Sessions::default();
        for sequence in 5..100 {
            assert_eq!(append(&sessions, BatchKey { sequence, ..KEY }, sequence), Ok(()));
        }
        assert_eq!(sessions.0.lock().session(KEY).unwrap().batches.len(), 1);
        assert_eq!(append(&sessions, KEY, 5), Err(0));
        assert_eq!(append(&sessions, BatchKey { term: 3, ..KEY }, 5), Ok(()));
        sessions.release(KEY);
        assert_eq!(append(&sessions, BatchKey { term: 3, ..KEY }, 5), Err(0));
        assert_eq!(append(&sessions, BatchKey { sequence: 200, ..KEY }, 5), Err(0));
    }

    #[test]
    fn a_member_that_keeps_restarting_takes_bounded_memory() {
        let sessions = Sessions::default();
        for session in 0..1000 {
            assert_eq!(append(&sessions, BatchKey { session, ..KEY }, 5), Ok(()));
        }
        assert_eq!(sessions.0.lock().members[&KEY.from].len(), MAX_SESSIONS);
    }
}
