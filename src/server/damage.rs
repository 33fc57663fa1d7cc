//! What a running member does once its store is damaged: it gives up the lead, and stops as soon as
//! its next start can repair it.

use std::time::Duration;

use tokio::time::sleep;

use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::url::Url;
use etcd_cluster::maintenance::{DiskFault, Scrubber, transfer_to_better_disk};
use etcd_cluster::startup;
use etcd_config::Config;
use etcd_consensus::Node;
use etcd_net::transport::Credentials;
use etcd_state::Reader;
use etcd_storage::datadir;
use etcd_storage::wal::Wal;

const RETRY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct DamageWatch {
    pub(super) config: Config,
    pub(super) is_pod: bool,
    pub(super) node: Node,
    pub(super) reader: Reader,
    /// For calling other members.
    pub(super) credentials: Option<Credentials>,
    pub(super) supervisor: Supervisor,
    pub(super) registry: Registry,
}

/// Whether a member with these settings replaces a damaged store by itself.
fn is_repaired(config: &Config, is_pod: bool) -> bool {
    let cluster = &config.cluster;
    is_pod || (cluster.auto_rejoin || cluster.rejoin_on_damage) && !cluster.force_new
}

impl DamageWatch {
    pub(super) async fn start(self, wal: Wal) {
        let supervisor = self.supervisor.clone();
        let scrubber = Scrubber {
            data_dir: self.config.member.data_dir.clone(),
            wal_dir: self.config.member.wal_dir.clone(),
            reader: self.reader.clone(),
            wal,
            interval: self.config.member.scrub_interval,
        };
        scrubber.start(&supervisor, &self.registry).await;
        let metrics = self.keep_metrics();
        supervisor.spawn_until_stop("damage", Stage::Maintenance, async move {
            tokio::select! {
                () = metrics => {}
                () = self.give_up_the_lead() => {}
                () = self.stop_for_repair(), if is_repaired(&self.config, self.is_pod) => {}
            }
        });
    }

    async fn damaged(&self) {
        // The reader keeps the sender alive.
        let _ = self.reader.damage().subscribe().wait_for(Option::is_some).await;
    }

    /// Sets the gauges at once, and returns the future that keeps them current.
    fn keep_metrics(&self) -> impl Future<Output = ()> + use<> {
        let help = "1 while the store of this member is known to be damaged.";
        let is_damaged = self.registry.gauge("etcd_rs_store_damaged", help);
        let help = "The number of damaged stores that are still kept in DATA-DIR/set-aside after \
             a repair.";
        let kept = self.registry.gauge("etcd_rs_damaged_stores_set_aside", help);
        let help = "The number of old stores kept in DATA-DIR/set-aside because their data \
             differed from the other members' data.";
        let differing = self.registry.gauge("etcd_rs_differing_stores_set_aside", help);
        let help = "The number of old stores kept in DATA-DIR/set-aside because they come from a \
             different bootstrap or restore than the cluster.";
        let foreign = self.registry.gauge("etcd_rs_foreign_stores_set_aside", help);
        let data_dir = self.config.member.data_dir.clone();
        let mut found = self.reader.damage().subscribe();
        let refresh = move |has_damage: bool| {
            let count = datadir::damaged_stores_set_aside(&data_dir);
            is_damaged.set(i64::from(has_damage));
            kept.set(i64::try_from(count).unwrap_or(i64::MAX));
            let others = datadir::differing_stores_set_aside(&data_dir);
            differing.set(i64::try_from(others).unwrap_or(i64::MAX));
            let former = datadir::foreign_stores_set_aside(&data_dir);
            foreign.set(i64::try_from(former).unwrap_or(i64::MAX));
            count + others + former
        };
        let mut count = refresh(found.borrow().is_some());
        async move {
            loop {
                tokio::select! {
                    Ok(()) = found.changed() => {}
                    () = sleep(RETRY), if count > 0 => {}
                    else => std::future::pending().await,
                }
                let has_damage = found.borrow_and_update().is_some();
                count = refresh(has_damage);
            }
        }
    }

    async fn give_up_the_lead(&self) {
        let election = self.config.member.election_timeout;
        loop {
            self.damaged().await;
            if self.node.status().is_leader {
                transfer_to_better_disk(&self.node, election, DiskFault::Damaged).await;
            }
            sleep(election / 4).await;
        }
    }

    async fn stop_for_repair(&self) {
        let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
        loop {
            self.damaged().await;
            // The start of a pod finds all other pods, and any other only those that its files name.
            let members = self.node.members().into_iter().flat_map(|member| member.peer_urls);
            let pods =
                self.is_pod.then(|| members.filter_map(|url| Url::parse(&url).ok()).collect());
            match startup::next_repair(&self.config, self.credentials.as_ref(), pods).await {
                Ok(repair) if repair.is_needed() => {
                    let error =
                        format!("{repair} The member stops now, and is repaired when it restarts.");
                    self.supervisor.fail("damage", error);
                    return;
                }
                Ok(_) => {}
                Err(error) => quiet.log(|hidden| {
                    tracing::warn!(%error, hidden, "the damaged store cannot be replaced yet");
                }),
            }
            sleep(RETRY).await;
        }
    }
}
