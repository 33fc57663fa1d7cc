//! Keeps the copies of a member's old certificates, CAs and CRLs equal to their originals during a
//! transition.
//!
//! The listeners read only the copies. An original that is deleted or broken thus neither keeps the
//! member from starting, nor reverts a revocation.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use etcd_base::files::Stamp;
use etcd_base::telemetry::metrics::{IntGauge, Registry};
use etcd_base::types::clock::unix_time;
use etcd_base::types::transition::{OldExpiry, OldFiles, Original, STALE_METRIC};
use etcd_config::{Config, OldWays};
use etcd_net::transport::{Metrics, OldCopy, TlsError, old_expiry};
use etcd_pki::certs::{CertError, New, read_pem, write_all};

#[derive(Debug, thiserror::Error)]
enum FollowError {
    #[error(transparent)]
    Original(#[from] TlsError),
    #[error(transparent)]
    Copy(#[from] CertError),
    #[error("{0} was replaced, and the unit's sandbox shows the earlier file until etcd restarts")]
    Hidden(PathBuf),
}

pub(super) struct OldCopies {
    record: OldWays,
    /// Of all originals and copies, when they were last compared.
    stamp: Stamp,
    state: OldFiles,
    counters: Metrics,
    stale: IntGauge,
}

impl OldCopies {
    /// `None` outside a transition. Call it before the listeners read the copies, because the
    /// originals may have changed while the member was down.
    pub(super) fn open(config: &Config, registry: &Registry) -> Option<Self> {
        let pki_dir = config.pki_dir.as_ref().filter(|_| config.is_in_transition())?;
        let help = "The number of old certificate, CA and CRL files that this member cannot use as \
             they are now, so that it keeps an earlier copy during the transition to mutual TLS.";
        let mut copies = Self {
            record: OldWays::read(pki_dir).ok()??,
            stamp: Stamp::default(),
            state: OldFiles::default(),
            counters: Metrics::new(registry),
            stale: registry.gauge(STALE_METRIC, help),
        };
        copies.update();
        Some(copies)
    }

    pub(super) fn state(&self) -> &OldFiles {
        &self.state
    }

    /// It blocks on the disk.
    pub(super) fn update(&mut self) {
        let OldWays { client_tls, peer_tls, originals, .. } = &self.record;
        let files = || originals.values().flat_map(Original::files);
        let copies = client_tls.files().chain(peer_tls.files()).map(PathBuf::as_path);
        let stamp = Stamp::take(files().chain(copies));
        if stamp == self.stamp && self.state.problems.is_empty() && !files().any(is_unlinked) {
            return;
        }
        self.stamp = stamp;
        let problems = originals.iter().filter_map(|(copy, original)| {
            let error = follow(original, copy).err()?;
            Some(format!("keeps its last good copy of {}: {error}", original.file().display()))
        });
        let problems = problems.collect();
        self.publish(OldFiles { problems, expiries: self.expiries() });
    }

    /// Takes the old files out of the metrics.
    pub(super) fn close(mut self) {
        self.publish(OldFiles::default());
    }

    /// The dates of the copies, under the names of the files that an operator would renew.
    fn expiries(&self) -> BTreeSet<OldExpiry> {
        let OldWays { client_tls, peer_tls, originals, .. } = &self.record;
        let copies = [client_tls, peer_tls].into_iter();
        let copies = copies.flat_map(|tls| tls.certificate_files());
        let expiries = copies.filter_map(|copy| {
            // The listeners report a copy that cannot be read.
            let expiry = old_expiry(copy).ok()??;
            let file = originals.get(copy).map_or(copy.as_path(), Original::file).to_owned();
            Some(OldExpiry { file, ..expiry })
        });
        expiries.collect()
    }

    fn publish(&mut self, state: OldFiles) {
        for problem in state.problems.difference(&self.state.problems) {
            tracing::warn!("the transition to mutual TLS {problem}");
        }
        self.counters.replace_old_expiries(&self.state.expiries, &state.expiries);
        self.stale.set(i64::try_from(state.problems.len()).unwrap_or(i64::MAX));
        self.state = state;
    }
}

fn follow(original: &Original, copy: &Path) -> Result<(), FollowError> {
    let OldCopy { text, material } = OldCopy::of(original)?;
    let is_equal = read_pem(copy).is_ok_and(|held| held.as_ref() == Some(&text));
    if !is_equal {
        material.check_valid_at(unix_time().as_secs().cast_signed())?;
        write_all(&[New::private(copy, &text, None)])?;
        let file = original.file().display();
        tracing::info!(%file, "the transition to mutual TLS uses a changed old file");
    }
    match original.files().into_iter().find(|file| is_unlinked(file)) {
        Some(file) => Err(FollowError::Hidden(file.to_owned())),
        None => Ok(()),
    }
}

/// A file that is mounted into a sandbox by itself stays there when another takes its name.
fn is_unlinked(file: &Path) -> bool {
    file.metadata().is_ok_and(|found| found.nlink() == 0)
}
