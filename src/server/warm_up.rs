//! Runs the warm-ups of the value cache.

use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_state::Reader;

pub(super) fn start(reader: Reader, supervisor: &Supervisor) {
    let stop = supervisor.stop_token(Stage::Maintenance);
    supervisor.spawn("cache-warm-up", Stage::Maintenance, async move {
        loop {
            tokio::select! {
                () = stop.stopped() => return,
                () = reader.warm_up_wanted() => {}
            }
            let reader = reader.clone();
            let stop = stop.clone();
            // Only a shutdown keeps it from running.
            let _ = run_blocking(move || reader.warm_up(|| !stop.is_stopped())).await;
        }
    });
}
