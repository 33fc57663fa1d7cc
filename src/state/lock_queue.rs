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
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::{KeyRange, UNBOUNDED};
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op;
use etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use etcd_proto::internal::request::Op;
use etcd_proto::mvccpb::KeyValue;

/// The key range that holds the queue of the named lock or election.
pub fn keys_of(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat().into())
}

/// Converts a range to the `key` and `range_end` fields of a request.
pub fn bounds(range: &KeyRange) -> (&[u8], &[u8]) {
    match range {
        KeyRange::Single(key) => (key, b""),
        KeyRange::Between(key, range_end) => (key, range_end),
        KeyRange::From(key) => (key, UNBOUNDED),
    }
}

/// Create and mod revision of a key; both are zero if it does not exist.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Revisions {
    pub created: i64,
    pub modified: i64,
}

impl Revisions {
    /// Reads a key's revisions from this member's applied state.
    pub fn read(reader: &Reader, key: &Bytes) -> Self {
        let mut found = Self::default();
        reader.created(&KeyRange::Single(key.clone()), |_, created, modified| {
            found = Self { created, modified };
        });
        found
    }

    pub fn of(kv: &KeyValue) -> Self {
        Self { created: kv.create_revision, modified: kv.mod_revision }
    }
}

/// Deletes a key if its mod revision is still `modified`.
pub fn delete(key: &Bytes, modified: i64) -> Op {
    let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    if_unchanged(key, modified, vec![Request::RequestDeleteRange(delete)])
}

/// Builds a transaction that writes a lock or election key if its mod revision is `modified`.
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

/// The result of a conditional transaction on a lock or election key.
#[derive(Debug, PartialEq)]
pub enum Attempt {
    /// The key's mod revision matched, and the transaction took effect.
    Applied {
        /// Whether [`Claim::write`] found an existing key that was first in its queue.
        was_first: bool,
    },
    /// The lock key's mod revision did not match. Holds the current key, all zero if it is absent.
    Conflict(KeyValue),
}

impl Attempt {
    /// Interprets the response of a lock transaction; `None` for any other kind of response.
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

/// The position of a Lock or Campaign call in its queue.
#[derive(Debug, PartialEq, Eq)]
pub enum Position {
    /// The key of the Lock or Campaign call was deleted.
    Gone,
    /// The Lock or Campaign call waits for this key, its immediate predecessor in the queue.
    Behind(Bytes),
    /// The key of the Lock or Campaign call is first in the queue, but another call wrote it last,
    /// so it must be rewritten before the grant.
    Contested,
    /// The Lock or Campaign call may be granted, provided the state that was read is current.
    First,
}

/// What one Lock or Campaign call knows of its key.
#[derive(Clone, Debug)]
pub struct Claim {
    pub queue: KeyRange,
    pub key: Bytes,
    /// The lease that the lock key is named after and attached to.
    pub lease: i64,
    /// The lock key's create and mod revision when it was last read.
    pub seen: Revisions,
    /// The mod revision at which this Lock or Campaign call owns its key.
    owned: i64,
    /// Whether no other call can have been granted the lock while its key is at revision `owned`.
    is_exclusive: bool,
}

impl Claim {
    /// Creates the state of a Lock or Campaign call that has proposed nothing yet.
    pub fn new(queue: KeyRange, lease: i64) -> Self {
        let key = [queue.start(), LeaseId(lease).to_string().as_bytes()].concat().into();
        Self { queue, key, lease, seen: Revisions::default(), owned: 0, is_exclusive: false }
    }

    /// Creates the lock key or takes over the one last seen, keeping its value if none is given.
    pub fn write(&self, value: Option<Bytes>) -> Op {
        let key = self.key.clone();
        let lease = self.lease;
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

    /// Records the outcome of the lock key's [`Self::write`], which was applied at `revision`.
    pub fn record(&mut self, revision: i64, attempt: &Attempt) {
        match attempt {
            Attempt::Conflict(current) => self.seen = Revisions::of(current),
            Attempt::Applied { was_first } => {
                let created = if self.seen.created == 0 { revision } else { self.seen.created };
                self.seen = Revisions { created, modified: revision };
                self.owned = revision;
                self.is_exclusive = !was_first;
            }
        }
    }

    /// Takes over the lock key as last seen, without writing it. Only safe if no proposal for it is
    /// under way at any member.
    pub fn adopt(&mut self) {
        self.owned = self.seen.modified;
        self.is_exclusive = false;
    }

    /// Returns the call's queue position in this member's newest state, and that state's revision.
    pub fn position(&mut self, reader: &Reader) -> (Position, i64) {
        let mut own = None;
        let mut predecessor = None;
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

    /// The mod revision at which this Lock or Campaign call owns its key.
    pub fn owned(&self) -> i64 {
        self.owned
    }

    /// The deletion of its key that a Lock or Campaign call proposes if it ends without acquiring
    /// the lock. It is safe at any later time, and idempotent.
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
