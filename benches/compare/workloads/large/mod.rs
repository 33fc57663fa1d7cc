//! Workload: what an operator does with a store of gigabytes, step by step. Each step is a result
//! of its own, and the next one runs even if it fails.

mod contents;
mod join;
mod save;

use std::str::FromStr;
use std::time::Duration;

use etcd::proto::etcdserverpb::{CompactionRequest, DefragmentRequest, StatusRequest};
use rustix::process::Signal;

use crate::Error;
use crate::client::calls::{COMPACT, DEFRAGMENT, RANGE, STATUS};
use crate::client::keys;
use crate::client::wire::Wire;
use crate::figures::{Figure, Outcome, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::report::machine;
use crate::server::Server;
use crate::workloads::aging::{self, Contents};
use crate::workloads::big::grouped;
use crate::workloads::large::contents::{VALUE_BYTES, list, usage};
use crate::workloads::step::{Step, within};
use crate::workloads::{Sink, delete};

/// What a key takes on disk with its value.
const RECORD_BYTES: u64 = 2_120;
/// Disk space for a member's log, journals and merges.
const SPARE_BYTES: u64 = 1_000_000_000;
/// Before the compaction, one key in so many is overwritten. Ours skips a defragmentation that
/// would free less than an eighth of the store.
const OVERWRITTEN: u64 = 7;
/// Less waste than this may never have left the memtables, so that no file can shrink.
const MIN_WASTE_BYTES: u64 = 64 << 20;

/// The steps, in the order in which they run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Load,
    Restart,
    List,
    /// Only ours has this method.
    Usage,
    Snapshot,
    Join,
    Compaction,
    Defragmentation,
    Delete,
}

use Action::{Compaction, Defragmentation, Delete, Join, List, Load, Restart, Snapshot, Usage};

impl Action {
    /// Its name in `--steps`, in the report and of its profile.
    fn name(self) -> &'static str {
        match self {
            Load => "load",
            Restart => "restart",
            List => "list",
            Usage => "usage",
            Snapshot => "snapshot",
            Join => "join",
            Compaction => "compaction",
            Defragmentation => "defragmentation",
            Delete => "delete",
        }
    }
}

impl FromStr for Action {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let all = [Load, Restart, List, Usage, Snapshot, Join, Compaction, Defragmentation, Delete];
        all.into_iter().find(|step| step.name() == name).ok_or(format!("no step is {name:?}"))
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Store {
    pub(crate) keys: u64,
    pub(crate) members: usize,
    /// The steps unless `--steps` names others.
    pub(crate) actions: &'static [Action],
    /// Megabytes of resident memory of a member above which a step fails.
    pub(crate) memory_cap: Option<f64>,
}

impl Store {
    fn actions(&self, options: &Options) -> Vec<Action> {
        let mut actions = options.steps.as_deref().unwrap_or(self.actions).to_vec();
        actions.push(Load);
        actions.extend(actions.contains(&Defragmentation).then_some(Compaction));
        actions.sort_unstable();
        actions.dedup();
        actions
    }

    fn title(&self) -> String {
        let members = if self.members > 1 { " on three members" } else { "" };
        format!("{} keys of 2 KiB{members}", grouped(self.keys))
    }

    /// Fails unless the disk has room for all members and for the copy that a step makes.
    pub(crate) fn check_space(&self, options: &Options) -> Result<(), Error> {
        let bytes = self.keys * RECORD_BYTES;
        let members = self.members as u64;
        let extra = |action| match action {
            Load | Restart | List | Usage | Delete => 0,
            Snapshot | Join => bytes,
            Compaction => members * bytes / OVERWRITTEN,
            Defragmentation => members * (bytes + bytes / OVERWRITTEN),
        };
        let extra = self.actions(options).into_iter().map(extra).max().unwrap_or_default();
        let is_aged = self.actions(options).contains(&List);
        let overwritten = if is_aged { bytes / aging::OVERWRITTEN } else { 0 };
        let needed = members * (bytes + overwritten + SPARE_BYTES) + extra;
        let free = machine::free_bytes()?;
        if needed > free {
            let needed = needed as f64 / 1e9;
            let free = free as f64 / 1e9;
            return Err(format!("{}: {needed:.1} GB needed, {free:.1} free", self.title()).into());
        }
        Ok(())
    }

    pub(crate) async fn run(
        &self,
        server: &mut Server,
        identity: &Identity,
        options: &Options,
        sink: &mut Sink<'_>,
    ) -> Result<(), Error> {
        for action in self.actions(options) {
            if action == Usage && !server.is_ours() {
                continue;
            }
            // The measured part has its own timeout; this one ends a preparation that hangs.
            let played = self.play(action, server, identity, options.timeout);
            let mut outcome =
                within(options.timeout * 2, played).await.unwrap_or_else(Outcome::from);
            if matches!(action, Restart | Compaction | Defragmentation) && outcome.error.is_none() {
                let checked = within(options.timeout, self.check(server, identity)).await;
                outcome.error = checked.err().map(|error| error.to_string());
            }
            let peak = outcome.sample.get(&Figure::Peak).copied().unwrap_or_default();
            if let Some(cap) = self.memory_cap.filter(|cap| peak > *cap) {
                outcome.error.get_or_insert(format!("more than {cap} MB were resident"));
            }
            let may_be_incomplete = action == Load && outcome.error.is_some();
            sink(format!("{}: {}", action.name(), self.title()), 0, outcome);
            if matches!(action, Snapshot | Join | Defragmentation) {
                machine::settle_disk(self.keys * RECORD_BYTES)?;
            }
            // The other steps would report a smaller store under the name of this one.
            if may_be_incomplete {
                within(options.timeout, self.check(server, identity)).await?;
            }
        }
        Ok(())
    }

    /// Fails unless every member has the keys.
    async fn check(&self, server: &Server, identity: &Identity) -> Result<(), Error> {
        for wire in server.connect(identity, self.members).await? {
            // A linearizable read makes the member catch up.
            wire.call(RANGE, &keys::get(0)).await?;
            contents::check(&wire, self.keys).await?;
        }
        Ok(())
    }

    /// A memory cap leaves no room to cache the store, so its steps begin without the page cache.
    fn evict(&self, server: &Server) -> Result<(), Error> {
        if self.memory_cap.is_some() { server.evict() } else { Ok(()) }
    }

    async fn play(
        &self,
        action: Action,
        server: &mut Server,
        identity: &Identity,
        timeout: Duration,
    ) -> Result<Outcome, Error> {
        server.revive_ended()?;
        let stored = Contents::random(self.keys, VALUE_BYTES);
        if action == List {
            stored.overwrite_and_compact(&server.connect(identity, 1).await?).await?;
            aging::restart(server, identity).await?;
        }
        // The kill comes straight after the load, while the server still has the most to write.
        if action != Restart {
            server.idle().await?;
            self.evict(server)?;
        }
        let wire = server.wire(identity).await?;
        let wires = std::slice::from_ref(&wire);
        let puts = server.wire(identity).await?;
        let name = action.name();
        let step = Step { name, server, puts: Some(&puts), until_idle: false, timeout };
        match action {
            Load => Ok(step.measure(stored.scatter(wires)).await?.per_operation(self.keys)),
            Restart => self.restart(server, identity).await,
            List => Ok(step.measure(list(&wire, self.keys)).await?.per_operation(self.keys)),
            Usage => step.measure(usage(&wire, self.keys)).await,
            Snapshot => save::run(step, self.keys, identity).await,
            Join => join::run(self.keys, server, &wire, &puts, identity, timeout).await,
            Compaction => {
                let revision = stored.write(wires, self.keys / OVERWRITTEN).await?;
                server.idle().await?;
                let request = CompactionRequest { revision, physical: true };
                step.measure(async { wire.call(COMPACT, &request).await.map(drop) }).await
            }
            Defragmentation => self.defragment(Step { until_idle: true, ..step }, &wire).await,
            Delete => delete::run(self.keys, server, identity, timeout).await,
        }
    }

    async fn defragment(&self, step: Step<'_>, wire: &Wire) -> Result<Outcome, Error> {
        let before = wire.call(STATUS, &StatusRequest {}).await?.db_size;
        let work = async { wire.call(DEFRAGMENT, &DefragmentRequest {}).await.map(drop) };
        let mut outcome = step.measure(work).await?;
        if outcome.error.is_none() {
            let freed = before - wire.call(STATUS, &StatusRequest {}).await?.db_size;
            outcome.sample.insert(Figure::Freed, freed as f64 / 1e6);
            if freed <= 0 && self.keys / OVERWRITTEN * RECORD_BYTES > MIN_WASTE_BYTES {
                outcome.error = Some("no space was freed".to_owned());
            }
        }
        Ok(outcome)
    }

    /// Kills the first member, and measures its start until it serves a linearizable read.
    async fn restart(&self, server: &mut Server, identity: &Identity) -> Result<Outcome, Error> {
        server.end(0, Signal::KILL)?;
        self.evict(server)?;
        let took = server.start_again(identity).await?;
        let usage = server.usages()?.first().copied().unwrap_or_default();
        let sample = Sample::from([
            (Figure::Duration, took.as_secs_f64()),
            (Figure::CpuTime, usage.cpu.as_secs_f64()),
            (Figure::Peak, usage.peak as f64 / 1e6),
        ]);
        Ok(sample.into())
    }
}
