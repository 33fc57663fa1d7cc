//! Gathers the facts of a recovery, and carries out its plan.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::disk_space::{DiskSpace, is_disk_full};
use super::member_settings::{take_master_key, usable_config};
use super::new_address::NewAddress;
use super::new_machine::NewMachine;
use super::sources::{Data, Date, Source, SourceReader, date_of_store};
use super::trust::{self, TrustPlan};
use super::{ROOT_KEY, consent};
use crate::cert::context::{self, Context};
use crate::commands::args::Args;
use crate::error::CommandError;
use crate::machine::settings::STANDBY;
use crate::machine::{Machine, systemctl};
use crate::report::Report;
use etcd_base::files::Resolved;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_base::types::shell::shell_word;
use etcd_cluster::startup::{self, Identity, Inquiry};
use etcd_command::guard::Harm;
use etcd_config::Config;
use etcd_consensus::{Founding, Member};
use etcd_installation::{Advice, CertTask, Certificates};
use etcd_lifecycle::history::HistoryId;
use etcd_lifecycle::{Contents, ListedMember, RecoveryFacts, RecoveryPlan, plan_recovery};
use etcd_net::transport::{Credentials, random};
use etcd_snapshot::status::live_keys;
use etcd_snapshot::{SnapshotError, recovery};
use etcd_storage::StorageError;
use etcd_storage::datadir::{RecoveryDir, StoreFiles, V2_PENDING, inspect};
use etcd_storage::encryption::MasterKeys;
use etcd_storage::new_data_dir::NewDataDir;

/// How long the former members get to notice the recovery.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) struct Recovery {
    pub(super) machine: Machine,
    pub(super) config: Config,
    credentials: Option<Credentials>,
    keys: MasterKeys,
    pub(super) source: Source,
    backup: Option<Data>,
    pub(super) trust: TrustPlan,
    /// The backup's encryption or revocations, if a machine that keeps its settings would lose them.
    pub(super) lost_protections: Vec<(Harm, String)>,
    pub(super) new_address: Option<NewAddress>,
    /// Whether the former members know this one only at other peer URLs.
    has_moved: bool,
    /// This machine's store, or why it was not read. Neither is known while its member runs.
    stored: Option<Data>,
    pub(super) read_error: Option<SnapshotError>,
    /// Whether a backup may replace the store even if there is no space to compare the two.
    accepts_data_loss: bool,
    space: DiskSpace,
    dir: RecoveryDir,
}

fn failed(error: &impl ToString) -> CommandError {
    CommandError::Failed(error.to_string())
}

/// Whether the store itself is at fault, and not the machine or the settings.
fn is_damage(error: &SnapshotError) -> bool {
    match error {
        SnapshotError::Storage(StorageError::Headless { .. }) => true,
        SnapshotError::Storage(error) => error.is_damage(),
        SnapshotError::State(error) => error.is_damage(),
        SnapshotError::Consensus(error) => error.is_damage(),
        _ => false,
    }
}

impl Recovery {
    /// Reads and verifies the backup, while the member keeps running.
    pub(super) fn prepare(
        machine: Machine,
        source: Source,
        args: &Args,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let given = consent::given(args)?;
        let accepts_data_loss = given.accepted.contains(&Harm::Data);
        let new = if args.is_given(&ROOT_KEY) { NewMachine::plan(&machine, args)? } else { None };
        let mut config = match &new {
            Some(new) => new.config.clone(),
            None => usable_config(&machine)?,
        };
        let new_address = match &new {
            Some(_) => None,
            None => NewAddress::plan(&machine, &config, args, context)?,
        };
        if let Some(new) = &new_address {
            config = new.config.clone();
        }
        let is_key_unchecked = take_master_key(&mut config, &machine, args)?;
        let space = DiskSpace::measure(&config, &source);
        let credentials = match startup::peer_credentials(&config) {
            // Without a certificate, a member that still runs counts as one that refuses the call.
            Err(_) if new.is_some() => None,
            opened => opened?,
        };
        let keys = etcd_key_sources::load(&config.encryption).map_err(|error| failed(&error))?;
        let claim = if given.dry_run { RecoveryDir::for_dry_run } else { RecoveryDir::claim };
        let dir = match claim(&config.member.data_dir, config.member.wal_dir.as_deref()) {
            Err(StorageError::Locked { .. }) => {
                return Err(failed(&"another `etcd recover` is running on this machine"));
            }
            claimed => claimed.map_err(|error| space.explain(&error))?,
        };
        // With another master key, the member could not open the new store either.
        let (root, wal_dir) = dir.store();
        if let Ok(files) = StoreFiles::read(&root, wal_dir)
            && is_key_unchecked
        {
            files.cipher(&keys)?;
        }
        let reader = SourceReader { config: &config, keys: &keys, dir: &dir, space: &space };
        let backup = reader.backup(&source, args, context)?;
        let (trust, lost_protections) = match (&backup, new) {
            (None, _) => (TrustPlan::Keep, Vec::new()),
            (Some(data), None) => {
                TrustPlan::of_member(&machine, &config, &source, data, args, context)?
            }
            (Some(data), Some(new)) => (
                TrustPlan::of_new_machine(new, &machine, &source, data, args, context)?,
                Vec::new(),
            ),
        };
        Ok(Self {
            machine,
            config,
            credentials,
            keys,
            source,
            backup,
            trust,
            lost_protections,
            has_moved: new_address.is_some(),
            new_address,
            stored: None,
            read_error: None,
            accepts_data_loss,
            space,
            dir,
        })
    }

    /// What a repeated run has in common with this one. A file may have been replaced meanwhile.
    fn request(&self) -> String {
        let file = self.backup.as_ref().filter(|_| matches!(self.source, Source::Backup(_)));
        let position = file.map(|data| data.position).unwrap_or_default();
        format!("{} {} {}", position.index, position.revision, self.source.describe())
    }

    /// The number of keys in the backup, and whether it has authentication enabled.
    pub(super) fn summary(&self) -> Option<(u64, bool)> {
        let contents = &self.backup.as_ref()?.contents;
        Some((live_keys(contents).ok()?, contents.auth_state().ok()?.0))
    }

    pub(super) fn date(&self) -> Option<Date> {
        let (root, wal_dir) = self.dir.store();
        match &self.backup {
            Some(backup) => backup.date,
            None => date_of_store(&root, &StoreFiles::read(&root, wal_dir).ok()?.wal),
        }
    }

    /// Finds out what the data directory holds, and reads the store unless its member runs.
    fn read_store(&mut self) -> Result<Contents, CommandError> {
        let (root, wal_dir) = self.dir.store();
        self.stored = None;
        self.read_error = None;
        if self.backup.is_none() && root.join("member").join(V2_PENDING).exists() {
            return Err(failed(
                &"this member's conversion from the Go etcd has not finished importing the keys \
                  of API version 2; start the member once with --force-new-cluster instead",
            ));
        }
        let contents = match inspect(&root, wal_dir) {
            Ok(Contents::GoEtcd | Contents::Converting | Contents::Proxy) => {
                return Err(CommandError::Failed(format!(
                    "{} belongs to the Go etcd or to a proxy; convert a member by starting it \
                     once with --force-new-cluster, or move the directory away to recover from a \
                     backup",
                    root.display()
                )));
            }
            Ok(contents) => contents,
            Err(StorageError::Unfilled { .. }) => Contents::EMPTY,
            Err(error @ (StorageError::Damaged { .. } | StorageError::Headless { .. })) => {
                self.read_error = Some(error.into());
                Contents::EMPTY
            }
            Err(error) => return Err(error.into()),
        };
        if contents.data().is_some() && self.dir.check_is_stopped().is_ok() {
            let reader = SourceReader {
                config: &self.config,
                keys: &self.keys,
                dir: &self.dir,
                space: &self.space,
            };
            match reader.store(&root, wal_dir) {
                Ok(data) => self.stored = Some(data),
                Err(error)
                    if is_disk_full(&error)
                        && !(self.backup.is_some() && self.accepts_data_loss) =>
                {
                    return Err(self.space.explain(&error));
                }
                Err(error) => self.read_error = Some(error),
            }
        }
        Ok(contents)
    }

    pub(super) fn examine(&mut self) -> Result<(RecoveryFacts, RecoveryPlan), CommandError> {
        let contents = self.read_store()?;
        // A new machine knows the other members only from the backup.
        let listings = self.stored.iter().chain(&self.backup);
        let members: Vec<_> = listings.flat_map(|data| data.members.clone()).collect();
        let mut config = self.config.clone();
        if let Some(restoration) = self.trust.restoration() {
            config
                .member
                .initial_advertise_peer_urls
                .clone_from(&restoration.new.present_peer_urls);
        }
        let inquiry = Inquiry::for_recovery(&config, self.credentials.as_ref(), contents, &members);
        let (start, survey) = context::block_on(inquiry)?;
        let facts = RecoveryFacts {
            start,
            survey,
            stored: self.stored.as_ref().map(|data| (data.position, data.members.clone())),
            committed: self.stored.as_ref().and_then(|data| data.history),
            backup: self.backup.as_ref().map(|data| data.position),
            backup_members: self
                .backup
                .iter()
                .flat_map(|data| &data.members)
                .map(|it| it.id)
                .collect(),
            is_repeated: self.dir.is_repeated(&self.request()),
        };
        self.has_moved |= facts.has_moved();
        let plan = plan_recovery(&facts).map_err(|error| failed(&error))?;
        if let Some(refusal) = facts.start.lacks_recovered_data().filter(|_| self.backup.is_none())
        {
            let restore = Advice::RecoverBackup.instruction(&self.machine.as_written());
            return Err(CommandError::Failed(format!("{refusal}. To restore a backup, {restore}")));
        }
        let is_empty = facts.start.contents.data().is_none()
            || facts.own_position().is_some_and(|own| own.index == 0);
        if self.backup.is_none() && (is_empty || self.read_error.is_some()) {
            return Err(self.no_data());
        }
        Ok((facts, plan))
    }

    fn no_data(&self) -> CommandError {
        let dir = self.config.member.data_dir.display();
        let installation = self.machine.as_written();
        let backup = Advice::RecoverBackup.instruction(&installation);
        let save = Advice::SaveStore { file: "rest.db".to_owned() };
        let advice = format!("run the command on another member, or {backup}");
        CommandError::Failed(match &self.read_error {
            Some(error) if !is_damage(error) => format!(
                "cannot open a temporary copy of the store in {dir}: {error}. The store is \
                 unchanged, and no damage was found in it; fix the cause, and repeat the command"
            ),
            Some(error) => format!(
                "the store in {dir} cannot be read ({error}). If only its WAL is damaged, `{} \
                 --skip-wal` saves the remaining data; otherwise {advice}",
                save.command(&installation).unwrap_or_default()
            ),
            None => format!("{dir} holds no data; mount its disk if that is missing, {advice}"),
        })
    }

    /// Comes before the second look at the cluster, because the other members accept only a
    /// certificate that has the caller's address.
    pub(super) fn take_new_address(
        &mut self,
        context: &Context,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        let Some(new) = &self.new_address else { return Ok(()) };
        new.apply(&self.machine, context, report)?;
        self.credentials = startup::peer_credentials(&self.config)?;
        Ok(())
    }

    /// Stops the member and gives it the new store. After a failure the member runs as before, if it
    /// can. Returns the plan that was carried out.
    pub(super) fn replace_store(
        &mut self,
        shown: RecoveryPlan,
        bump: i64,
        accepted: &[Harm],
        context: &Context,
        report: &mut Report,
    ) -> Result<RecoveryPlan, CommandError> {
        let was_started = self.machine.is_managed() && systemctl::is_started();
        if !shown.is_done {
            if !self.machine.is_managed() {
                self.check_is_stopped()?;
            }
            self.dir.begin().map_err(|error| self.space.explain(&error))?;
            eprintln!("Recovering. If this is interrupted, repeat the command.");
        }
        // This also ends the restarts of a service that fails.
        if self.machine.is_managed() && !(shown.is_done && systemctl::is_active()) {
            systemctl::stop()?;
        }
        report.set("changed", (!shown.is_done).into());
        let replaced = if shown.is_done {
            Ok((self.dir.exchange()?, shown))
        } else {
            self.build(&shown, bump, accepted, context, report)
        };
        if replaced.is_err() && was_started {
            systemctl::start()?;
        }
        let (kept, plan) = replaced?;
        if let Some(kept) = kept.map(|path| path.display().to_string()) {
            // The start may still fail, and the report would not be printed.
            eprintln!(
                "The data from before the recovery is in {kept}; delete it when you no \
                longer need it."
            );
            report.set("kept", kept.into());
        }
        Ok(plan)
    }

    fn check_is_stopped(&self) -> Result<(), CommandError> {
        let runs = "the member is running outside etcd.service; stop it, and repeat the command";
        self.dir.check_is_stopped().map_err(|_| failed(&runs))
    }

    fn build(
        &mut self,
        shown: &RecoveryPlan,
        bump: i64,
        accepted: &[Harm],
        context: &Context,
        report: &mut Report,
    ) -> Result<(Option<PathBuf>, RecoveryPlan), CommandError> {
        self.check_is_stopped()?;
        // Members may have returned while the prompt waited.
        let (facts, mut plan) = self.examine()?;
        consent::check_again(consent::losses(self, &facts, &plan)?, accepted)?;
        plan.highest = plan.highest.highest(shown.highest);
        let request = self.request();
        // With this setting, a reboot during the exchange would start the former store.
        if self.config.cluster.force_new {
            self.switch_off("force-new-cluster", report);
        }
        // Taking the store's copy frees its space if a backup is used.
        let stored = self.stored.take();
        let data = self.backup.take().or(stored).ok_or_else(|| self.no_data())?;
        let number = || random::<8>().map(u64::from_le_bytes);
        let identity = match plan.identity {
            Some(identity) => identity,
            None => {
                self.dir.forbid_empty_start()?;
                Identity { member: MemberId(number()?), cluster: ClusterId(number()?) }
            }
        };
        let own = &self.config.member;
        let peer_urls = own.initial_advertise_peer_urls.iter().map(ToString::to_string).collect();
        let member =
            Member { id: identity.member, name: own.name.clone(), peer_urls, is_learner: false };
        let founding = Founding { identity, members: vec![member] };
        let history = HistoryId(number()?);
        let bump = bump.saturating_add(plan.highest.revision - data.position.revision);
        let target = self.dir.scratch().join("new");
        let owner = self.dir.as_owner()?;
        let new = NewDataDir::begin_with(&target, None, &self.keys)
            .map_err(|error| self.space.explain(&error))?;
        let revision = recovery::build(&data.contents, &plan, founding, history, bump, new)
            .map_err(|error| self.space.explain(&error))?;
        drop(owner);
        self.trust.apply(&mut self.machine, context, report)?;
        let kept = self.dir.install(&target, history, &request)?;
        report.say(format!(
            "Recovered the data of revision {}; the cluster continues from revision {revision}.",
            data.position.revision
        ));
        report.set("revision", revision.into());
        Ok((kept, plan))
    }

    pub(super) fn start(
        &self,
        plan: &RecoveryPlan,
        timeout: Duration,
        report: &mut Report,
    ) -> Result<(), CommandError> {
        if self.config.cluster.standby {
            self.switch_off(STANDBY, report);
        }
        let awaited =
            self.config.member.member_file.as_deref().map(etcd_config::awaited_recovery_file);
        if let Some(path) = awaited.filter(|path| path.exists()) {
            Resolved::remove_file(&path).map_err(StorageError::io("remove", &path))?;
        }
        let mut next = Vec::new();
        if self.machine.is_managed() {
            systemctl::start()?;
            report.say(systemctl::await_voter(timeout)?);
            if self.trust.restoration().is_some() {
                systemctl::start_backup();
            }
            let rejoin =
                Advice::Rejoin.instruction(&self.machine.as_written().for_other_machines());
            for name in context::block_on(self.still_running(plan))? {
                report.code = 1;
                report.warn(format!(
                    "{name} is still running with data from before the recovery; on that \
                     machine, immediately {rejoin}"
                ));
            }
        } else if self.trust.restoration().is_some() {
            next.push(format!("start the member:\n{}", self.machine.how_to_start()));
        } else {
            next.push(format!(
                "start this member; the former members stop when they contact it:\n{}",
                self.machine.how_to_start()
            ));
        }
        self.dir.finish()?;
        next.extend(self.advice(plan));
        report.next(&next);
        Ok(())
    }

    fn switch_off(&self, key: &'static str, report: &mut Report) {
        match self.machine.switch_off(key) {
            Ok(()) => report.say(format!("The setting {key} is now off.")),
            Err(_) => report.warn(format!(
                "remove the setting {key} from the member's flags, variables or file"
            )),
        }
    }

    /// Waits until no member of a replaced history responds, and returns those that do.
    async fn still_running(&self, plan: &RecoveryPlan) -> Vec<String> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        loop {
            let (_, survey) = Inquiry::for_recovery(
                &self.config,
                self.credentials.as_ref(),
                Contents::EMPTY,
                &plan.removed,
            )
            .await;
            let names = survey.replaced().map(|standing| standing.name()).collect::<Vec<_>>();
            if names.is_empty() || Instant::now() >= deadline {
                return names;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A token leads to its issuer's member, so that one must be told this member's new URL by hand.
    fn how_to_regain_an_issuer(&self) -> String {
        let member = &self.config.member;
        let urls = member.initial_advertise_peer_urls.iter();
        let entries: Vec<_> = urls.map(|url| format!("{}={url}", member.name)).collect();
        let entries = entries.join(",");
        let others = self.machine.as_written().for_other_machines();
        let how = match Advice::Rejoin.command(&others) {
            Some(rejoin) => {
                format!("etcd config set initial-cluster={} && {rejoin}", shell_word(&entries))
            }
            None => format!(
                "set initial-cluster to {entries}, and {}",
                Advice::Rejoin.instruction(&others)
            ),
        };
        format!("on a machine with the CA keys, which then creates the tokens:\n{how}")
    }

    fn advice(&self, plan: &RecoveryPlan) -> Vec<String> {
        let layout = &self.machine.layout;
        let dir = layout.dir();
        let installation = self.machine.as_written();
        let mut advice = Vec::new();
        let rejoins_by_itself = self.config.cluster.auto_rejoin && !self.has_moved;
        let names: Vec<String> = plan.removed.iter().map(ListedMember::label).collect();
        let names =
            if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        if self.trust.restoration().is_some() {
            advice.extend(trust::advice(&self.machine));
        } else if plan.identity.is_some() {
            let others = installation.for_other_machines();
            // A token tells a former member where this one is now.
            let (how, rejoin) = match installation.pki_dir() {
                Some(_) if self.has_moved => {
                    advice.extend((!layout.has_ca()).then(|| self.how_to_regain_an_issuer()));
                    let create = CertTask::ADD_ISSUER.command(dir);
                    advice.push(format!("for each former member, create a token:\n{create}"));
                    (", with its token", Advice::RejoinWithToken)
                }
                None if self.has_moved => {
                    (", once its --initial-cluster has this member's new peer URL", Advice::Rejoin)
                }
                _ => ("", Advice::Rejoin),
            };
            let rejoin = rejoin.command(&others).unwrap_or_else(|| rejoin.instruction(&others));
            if rejoins_by_itself {
                advice.push(format!(
                    "start the former members{names}; those that have lost their data rejoin by \
                     themselves"
                ));
                advice.push(format!("only on a former member that still has data:\n{rejoin}"));
            } else {
                advice.push(format!(
                    "on each former member that still exists{names}{how}:\n{rejoin}"
                ));
            }
        }
        // Members that rejoin by themselves need no token, and their issuer may be a service apart.
        if matches!(installation.certificates(), Certificates::Ours(_))
            && layout.issuer().exists()
            && (layout.has_ca() || !rejoins_by_itself)
        {
            if !layout.has_ca() {
                advice.push(format!(
                    "if no machine with the CA keys is left:\n{}",
                    CertTask::RecoverCas.command(dir)
                ));
            }
            let location = if layout.has_ca() { "" } else { ", on a machine that has the CA keys" };
            let create_token = CertTask::ADD_ISSUER.command(dir);
            advice.push(format!("for each new machine{location}:\n{create_token}"));
        }
        // A backup now could push out the one that the operator needs for a second attempt.
        if let Some(backup) = Advice::MakeBackup.command(&installation) {
            advice.push(format!("after you have checked the data, take a backup:\n{backup}"));
        }
        advice.push("check the result:\netcdctl doctor".to_owned());
        advice
    }
}
