//! Shows the progress of `archive restore` and `archive verify`.

use std::io::{Write, stdout};

use parking_lot::Mutex;

use crate::progress::Progress;
use etcd_archive::job::Step;
use etcd_archive::moment::display;
use etcd_base::types::byte_size::byte_size as size;

/// Prints results and warnings as lines, and everything else as progress on a terminal.
pub(super) fn reporter() -> impl Fn(Step) + Send + Sync + 'static {
    let progress = Mutex::new(Progress::new());
    move |step| {
        let mut progress = progress.lock();
        if !matches!(step, Step::Downloads { .. } | Step::Writes { .. }) {
            // Dropping the old `Progress` clears its line on the terminal.
            *progress = Progress::new();
        }
        match step {
            Step::Downloads { bytes, all } => {
                progress.update(|| format!("downloading {} of {}", size(bytes), size(all)));
            }
            Step::Writes { revision, last } => {
                progress.update(|| format!("writing revision {revision} of {last}"));
            }
            Step::Compacts => progress.update(|| "deleting compacted revisions".to_owned()),
            Step::Hashes => progress.update(|| "comparing hashes".to_owned()),
            Step::Found(point) => eprintln!(
                "restoring revision {} as of {} from timeline {}",
                point.revision,
                display(point.time),
                point.timeline
            ),
            Step::Warning(text) => eprintln!("warning: {text}"),
            // The exit status has the result even if standard output is closed.
            Step::Verified(verdict) => drop(writeln!(stdout(), "{verdict}")),
        }
    }
}
