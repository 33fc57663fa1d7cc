//! The transactions behind locks and elections.
//!
//! A key is named after its lease, so a client that retries meets the key of its earlier call, whose proposals may
//! still be under way at another member. Two rules keep those from harming the later call:
//!
//! 1. Every proposal is conditional on the key's mod revision, and a call writes the key before it is granted. That
//!    voids whatever was proposed for the key before.
//! 2. A call that is abandoned deletes the key only if it created it, or wrote it while an older key existed. A key
//!    that was first already may have been granted to another call.

use bytes::Bytes;

use super::{Reader, Response};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use crate::proto::internal::request::Op;
use crate::proto::mvccpb::KeyValue;
use crate::types::ids::LeaseId;
use crate::types::range::{KeyRange, UNBOUNDED};

/// All keys of the queue of this name.
pub fn keys_of(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat().into())
}

/// The `key` and `range_end` of requests.
pub fn bounds(range: &KeyRange) -> (&[u8], &[u8]) {
    match range {
        KeyRange::Single(key) => (key, b""),
        KeyRange::Between(key, range_end) => (key, range_end),
        KeyRange::From(key) => (key, UNBOUNDED),
    }
}

/// The revisions of a key; both are zero if it does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    /// Its create revision.
    pub created: i64,
    /// Its mod revision.
    pub modified: i64,
}

impl Revisions {
    /// As this member has applied them.
    pub fn read(reader: &Reader, key: &Bytes) -> Self {
        let mut found = Self::default();
        reader.created(&KeyRange::Single(key.clone()), |_, created, modified| {
            found = Self { created, modified };
        });
        found
    }

    /// Of a key that a transaction returned.
    pub fn of(kv: &KeyValue) -> Self {
        Self { created: kv.create_revision, modified: kv.mod_revision }
    }
}

/// Deletes a key if its mod revision is still `modified`.
pub fn delete(key: &Bytes, modified: i64) -> Op {
    let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    if_unchanged(key, modified, vec![Request::RequestDeleteRange(delete)])
}

/// Writes a key if its mod revision is still `modified`.
pub fn update(put: PutRequest, modified: i64) -> Op {
    if_unchanged(&put.key.clone(), modified, vec![Request::RequestPut(put)])
}

fn if_unchanged(key: &Bytes, modified: i64, then: Vec<Request>) -> Op {
    let op = |request| RequestOp { request: Some(request) };
    let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let unchanged = Compare {
        key: key.clone(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(modified)),
        ..Compare::default()
    };
    Op::Txn(TxnRequest {
        compare: vec![unchanged],
        success: then.into_iter().map(op).collect(),
        failure: vec![op(Request::RequestRange(get))],
    })
}

/// The result of one of this module's transactions.
#[derive(Debug, PartialEq)]
pub enum Attempt {
    /// The key was as expected.
    Applied {
        /// Whether a write of [`Claim::write`] met a key that existed and was first in its queue.
        was_first: bool,
    },
    /// Nothing was done, because the key is now this; all zero if it does not exist.
    Conflict(KeyValue),
}

impl Attempt {
    /// `None` if the response is not that of a transaction.
    pub fn of(response: Response) -> Option<Self> {
        let Response::Txn(mut txn) = response else { return None };
        Some(match txn.responses.pop().and_then(|last| last.response) {
            Some(response_op::Response::ResponseRange(mut range)) => {
                Self::Conflict(range.kvs.pop().unwrap_or_default())
            }
            Some(response_op::Response::ResponseTxn(first)) => {
                Self::Applied { was_first: first.succeeded }
            }
            _ => Self::Applied { was_first: false },
        })
    }
}

/// Where a call stands in its queue.
#[derive(Debug, PartialEq, Eq)]
pub enum Position {
    /// Its key was deleted.
    Gone,
    /// Behind this key, the youngest of the older ones.
    Behind(Bytes),
    /// Its key is first, but was last written by someone else: the call must write it before it is granted.
    Contested,
    /// It may be granted, if the state that was read is current.
    First,
}

/// What one Lock or Campaign call knows of its key.
#[derive(Clone, Debug)]
pub struct Claim {
    /// The keys of the lock or election.
    pub queue: KeyRange,
    /// The call's key among them.
    pub key: Bytes,
    /// The lease that names and holds the key.
    pub lease: i64,
    /// The key as last seen.
    pub seen: Revisions,
    /// The mod revision at which the key is this call's.
    owned: i64,
    /// Whether no other call can have been granted the key as long as its mod revision is `owned`.
    is_exclusive: bool,
}

impl Claim {
    /// Of a call that has proposed nothing yet.
    pub fn new(queue: KeyRange, lease: i64) -> Self {
        let key = [queue.start(), LeaseId(lease).to_string().as_bytes()].concat().into();
        Self { queue, key, lease, seen: Revisions::default(), owned: 0, is_exclusive: false }
    }

    /// Creates the key, or takes over the one that was last seen. Without a value, an existing key keeps its own.
    pub fn write(&self, value: Option<Bytes>) -> Op {
        let (key, lease) = (self.key.clone(), self.lease);
        let keeps = value.is_none() && self.seen.created != 0;
        let put = if keeps {
            PutRequest { key, ignore_value: true, ignore_lease: true, ..PutRequest::default() }
        } else {
            PutRequest { key, value: value.unwrap_or_default(), lease, ..PutRequest::default() }
        };
        if self.seen.created == 0 {
            return update(put, 0);
        }
        let (key, range_end) = bounds(&self.queue);
        let none_older = Compare {
            key: Bytes::copy_from_slice(key),
            range_end: Bytes::copy_from_slice(range_end),
            result: CompareResult::Greater.into(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(self.seen.created - 1)),
        };
        let is_first = TxnRequest { compare: vec![none_older], ..TxnRequest::default() };
        let then = vec![Request::RequestPut(put), Request::RequestTxn(is_first)];
        if_unchanged(&self.key, self.seen.modified, then)
    }

    /// Takes in the result of [`Self::write`], which was applied at `revision`.
    pub fn record(&mut self, revision: i64, attempt: &Attempt) {
        match attempt {
            Attempt::Conflict(current) => self.seen = Revisions::of(current),
            Attempt::Applied { was_first } => {
                let created = if self.seen.created == 0 { revision } else { self.seen.created };
                self.seen = Revisions { created, modified: revision };
                (self.owned, self.is_exclusive) = (revision, !was_first);
            }
        }
    }

    /// Takes over the key that was last seen without writing it. Only safe if no proposal for it is under way at
    /// any member.
    pub fn adopt(&mut self) {
        (self.owned, self.is_exclusive) = (self.seen.modified, false);
    }

    /// The position in the newest state of this member, and the revision of that state.
    pub fn position(&mut self, reader: &Reader) -> (Position, i64) {
        let (mut own, mut predecessor) = (None, None);
        let revision = reader.created(&self.queue, |key, created, modified| {
            if created == self.seen.created && key == self.key {
                own = Some(modified);
            }
            let youngest = predecessor.as_ref().map_or(0, |(youngest, _)| *youngest);
            if created < self.seen.created && created > youngest {
                predecessor = Some((created, Bytes::copy_from_slice(key)));
            }
        });
        let Some(modified) = own else { return (Position::Gone, revision) };
        self.seen.modified = modified;
        let position = match predecessor {
            Some((_, key)) => {
                self.is_exclusive = true;
                Position::Behind(key)
            }
            None if modified == self.owned => Position::First,
            None => Position::Contested,
        };
        (position, revision)
    }

    /// The mod revision at which the key is this call's.
    pub fn owned(&self) -> i64 {
        self.owned
    }

    /// What to propose if the call ends without being granted. It is safe at any later time, and more than once.
    pub fn cleanup(&self) -> Option<Op> {
        self.is_exclusive.then(|| delete(&self.key, self.owned))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_named_as_clients_expect() {
        let key = |name: &[u8], lease| Claim::new(keys_of(name), lease).key;
        assert_eq!(key(b"my\xff", 0x0123_4567_89ab_cdef), &b"my\xff/123456789abcdef"[..]);
        assert_eq!(key(b"my\xff", -3), &b"my\xff/-3"[..]);
        assert_eq!(key(b"", 78), "/4e");
    }
}
