//! How the state machine applies entries: in batches that are stored and published as a whole.

use std::sync::Arc;
use std::time::Instant;

use super::Machine;
use crate::apply::deferred_reads::INLINE_READ_BYTES;
use crate::apply::{self, TokenEvent};
use crate::command::{Entry, Payload};
use crate::error::StateError;
use crate::hash::baseline::{self, BaselineSource};
use crate::hash::content::ContentHash;
use crate::hash::rolling::AppliedHash;
use crate::mvcc::read::ByteBudget;
use crate::outcome::Outcome;
use crate::persistence::changes::Changes;
use crate::persistence::progress;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::Baseline;
use etcd_storage::engine::Batch;

impl Machine {
    /// Leaves ranges and previous values out of the outcomes of requests that another member than
    /// `member` has proposed, since only that one responds.
    pub fn respond_as(&mut self, member: MemberId) {
        self.responder = Some(member);
    }

    /// Applies entries in order, usually in one storage batch, skipping those already applied. Returns the
    /// outcomes of each entry that holds requests.
    ///
    /// An error means that storage failed or entries are missing: the process must stop, and the
    /// in-memory state must not be used again.
    pub fn apply(&mut self, entries: Vec<Entry>) -> Result<Vec<Option<Vec<Outcome>>>, StateError> {
        let compacted = self.tables.compactions.scheduled;
        let mut outcomes = Vec::with_capacity(entries.len());
        let early = ByteBudget::new(INLINE_READ_BYTES);
        let mut entries = entries.into_iter();
        while entries.len() > 0 {
            self.apply_batch(&mut entries, &mut outcomes, &early)?;
        }
        if self.tables.compactions.scheduled > compacted {
            self.shared.recent.compacted_to(self.tables.compactions.scheduled);
        }
        Ok(outcomes)
    }

    /// Applies all `entries`, or those up to one that requests a baseline of the state after it.
    fn apply_batch(
        &mut self,
        entries: &mut std::vec::IntoIter<Entry>,
        outcomes: &mut Vec<Option<Vec<Outcome>>>,
        early: &ByteBudget,
    ) -> Result<(), StateError> {
        let mut changes = Changes::new(self.engine.batch(), self.log_state.rolling);
        let mut passed = Vec::with_capacity(entries.len());
        let mut contents = Vec::with_capacity(entries.len());
        let mut requested = None;
        while requested.is_none()
            && let Some(entry) = entries.next()
        {
            if !self.follows(entry.index)? {
                outcomes.push(None);
                continue;
            }
            outcomes.push(self.apply_entry(&entry, &mut changes, early)?);
            self.tables.writer.fold(&mut changes.rolling);
            requested = baseline::requested(&entry.payload);
            if requested.is_some() {
                changes.rolling.content = ContentHash::after(entry.index);
            }
            self.log_state.progress.applied = entry.index;
            self.log_state.progress.log_id = entry.log_id;
            self.log_state.started = true;
            passed.push(changes.rolling.at(entry.index));
            contents.push(changes.rolling.content.at(entry.index));
        }
        if !passed.is_empty() {
            let (batch, rolling) = changes.into_parts();
            self.log_state.rolling = rolling;
            self.shared.comparable.add(&contents);
            self.commit(batch, &passed)?;
        }
        if let Some(passwords) = requested {
            let state = self.shared.published.load();
            self.shared.comparable.begin(BaselineSource::new(&state, passwords));
        }
        Ok(())
    }

    /// Whether `index` is the next entry to apply; `false` if it was applied already, an error
    /// after a gap.
    fn follows(&self, index: u64) -> Result<bool, StateError> {
        if !self.log_state.started {
            return Ok(true);
        }
        let expected = self.log_state.progress.applied + 1;
        if index > expected {
            return Err(StateError::Gap { expected, got: index });
        }
        Ok(index == expected)
    }

    fn apply_entry(
        &mut self,
        entry: &Entry,
        changes: &mut Changes,
        early: &ByteBudget,
    ) -> Result<Option<Vec<Outcome>>, StateError> {
        match &entry.payload {
            Payload::Blank => Ok(None),
            Payload::Membership { record, members } => {
                progress::store_membership(record, changes.unhashed_batch());
                self.log_state.membership = Some(record.clone());
                Arc::make_mut(&mut self.tables.members).configure(members, changes);
                Ok(None)
            }
            Payload::Batch(proposal) => {
                let mut outcomes = Vec::with_capacity(proposal.requests.len());
                let responds = self.responder.is_none_or(|member| member.0 == proposal.origin);
                let early = responds.then_some(early);
                let mut begun = Instant::now();
                for request in &proposal.requests {
                    let mut outcome =
                        apply::apply(&mut self.tables, changes, entry.index, request, early)?;
                    self.hold_deferred_reads(&mut outcome);
                    let ended = Instant::now();
                    self.shared.metrics.applied(request, &outcome, ended - begun);
                    begun = ended;
                    outcomes.push(outcome);
                }
                Ok(Some(outcomes))
            }
        }
    }

    /// Hands the batch to the write-behind thread and publishes the new state. Readers may see it
    /// before it is on disk, because it is already in the Raft log.
    fn commit(&mut self, mut batch: Batch, passed: &[AppliedHash]) -> Result<(), StateError> {
        self.tables.writer.flush(&mut batch);
        self.log_state.progress.revision = self.tables.writer.visible();
        self.log_state.progress.written = self.tables.writer.written();
        self.log_state.progress.store(&mut batch);
        let content = &mut self.log_state.rolling.content;
        if content.baseline.is_none()
            && let Some(Baseline::Known(hash)) = self.shared.comparable.baseline(content.since)
        {
            content.baseline = Some(hash);
        }
        if let Some(trail) = self.unsaved_trail.take() {
            progress::store_trail(&trail, &mut batch);
        }
        self.log_state.rolling.store(self.log_state.progress.applied, &mut batch);
        self.write_behind.submit(batch)?;
        let incomplete = self.tables.writer.incomplete_events();
        let events = self.tables.writer.committed();
        self.shared.recent_hashes.add(passed);
        self.update_tokens();
        self.publish();
        self.shared.metrics.events(&events, &std::mem::take(&mut self.tables.op_totals));
        self.shared.recent.push(events, incomplete);
        for event in self.tables.lease_events.drain(..) {
            // Sending a lease event fails only when there are no subscribers.
            let _ = self.shared.lease_events.send(event);
        }
        Ok(())
    }

    /// Issues and invalidates simple tokens. Must run before the corresponding state is published.
    fn update_tokens(&mut self) {
        let tokens = &self.shared.tokens;
        for event in self.tables.token_events.drain(..) {
            match event {
                TokenEvent::Issued { user, token } => tokens.issue(&user, token.0),
                TokenEvent::User(user) => tokens.end_of(&user),
                TokenEvent::All => tokens.end_all(),
            }
        }
    }
}
