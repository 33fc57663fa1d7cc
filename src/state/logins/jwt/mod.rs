//! JWT auth tokens (RFC 7519) with etcd's claims: user name, auth revision and expiry. The member
//! that checked the password signs a token; every member with the key can verify it.

mod keys;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use jsonwebtoken::{Header, encode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Number;

use etcd_base::files::{Stamp, loose_mode};
use etcd_base::telemetry::metrics::{IntCounterVec, IntGaugeVec, Registry};
use etcd_base::types::clock::unix_time;
#[cfg(any(test, feature = "testing"))]
use etcd_base::types::der;
use etcd_base::types::jwt_settings::Jwt;

pub use keys::KeyError;
use keys::Keys;

/// How far the clock of a token's signer may have been ahead of the other members' clocks.
const CLOCK_SKEW: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    #[error("auth: the token could not be signed")]
    Failed,
}

/// The auth revision with which a converted cluster has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstAuthRevision {
    pub revision: u64,
    /// When it was proposed, in Unix seconds.
    pub time: u64,
}

/// The claims of a JWT. The numbers may be floats, because some JWT libraries write no integers.
#[derive(Debug, Serialize, Deserialize)]
struct Claims {
    username: String,
    revision: Number,
    /// The JWT's expiry time in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exp: Option<Number>,
    /// The start of validity in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nbf: Option<Number>,
    /// How often the signer's cluster had been restored from a snapshot; etcd has no such claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    etcd_epoch: Option<u64>,
}

/// The keys for signing and verifying JWTs, reloaded when their files change.
pub struct JwtKeys {
    options: Jwt,
    loose: bool,
    live: ArcSwap<Keys>,
    /// Locked while the files are read, which a hung file system can make last for ever.
    stamp: Mutex<Stamp>,
    /// The last error from reloading the JWT keys, kept so that it is logged only once.
    error: Mutex<Option<String>>,
    reloads: IntCounterVec,
    exposed: IntGaugeVec,
}

impl std::fmt::Debug for JwtKeys {
    /// Prints the JWT options, with the paths of the key files, but not the key material.
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Jwts").field("options", &self.options).finish_non_exhaustive()
    }
}

impl JwtKeys {
    /// Loads the keys; `loose` accepts a private key file that all users can read.
    pub fn open(options: Jwt, loose: bool, registry: &Registry) -> Result<Arc<Self>, KeyError> {
        // Record the key files' metadata before reading them, so that a concurrent replacement is
        // seen at the next check for changes.
        let stamp = Stamp::take(Self::files(&options));
        let keys = Keys::load(&options, loose)?;
        let reloads = registry.counter_vec(
            "etcd_rs_auth_key_reloads_total",
            "The total number of reloads of the JWT keys, by result.",
            &["result"],
        );
        for result in ["success", "failure"] {
            reloads.with_label_values(&[result]).inc_by(0);
        }
        let stamp = Mutex::new(stamp);
        let error = Mutex::new(None);
        let live = ArcSwap::from_pointee(keys);
        let exposed = registry.exposed_keys();
        let opened = Self { options, loose, live, stamp, error, reloads, exposed };
        opened.report_key_mode();
        Ok(Arc::new(opened))
    }

    /// Signs a token for an authenticated user; fails if there is only a public key.
    pub fn sign(&self, user: &str, revision: u64, epoch: u64) -> Result<String, SignError> {
        let keys = self.live.load();
        let signer = keys.signer.as_ref().ok_or(SignError::VerifyOnly)?;
        let exp = unix_time().saturating_add(self.options.ttl).as_secs();
        let claims = Claims {
            username: user.to_owned(),
            revision: revision.into(),
            exp: Some(exp.into()),
            nbf: None,
            etcd_epoch: Some(epoch),
        };
        encode(&Header::new(keys.algorithm), &claims, signer).map_err(|_| SignError::Failed)
    }

    /// Returns the user name and auth revision of a valid token.
    pub fn verify(
        &self,
        token: &str,
        epoch: u64,
        first: Option<FirstAuthRevision>,
    ) -> Option<(Arc<str>, u64)> {
        let keys = self.live.load();
        let claims = keys.claims(token)?;
        // A restore rolls back users and the auth revision, so an earlier token's name may now be
        // another user's. A member that cannot sign accepts tokens of another cluster, whose epoch
        // is unrelated.
        if keys.signer.is_some() && claims.etcd_epoch.is_some_and(|signed| signed < epoch) {
            return None;
        }
        let now = unix_time().as_secs_f64();
        // Fractions of a second in the JWT's `nbf` and `exp` are ignored, as in etcd.
        let has_come = |time: &Number| time.as_f64().is_some_and(|time| time.floor() <= now);
        let begun = claims.nbf.as_ref().is_none_or(has_come);
        // A token without `exp` never expires, as in etcd.
        let over = claims.exp.as_ref().is_some_and(has_come);
        if over || !begun {
            return None;
        }
        let revision = claims.revision.as_u64().or_else(|| {
            claims.revision.as_f64().filter(|number| *number >= 0.0).map(|number| number as u64)
        })?;
        // A Go member's auth revision may have been higher than the one that the cluster has taken.
        // Its tokens would then outlast as many changes of users.
        let first = first.filter(|first| self.may_predate(&claims, first.time));
        Some((claims.username.into(), first.map_or(revision, |first| revision.min(first.revision))))
    }

    /// Whether the Go etcd may have signed these claims before `time`, in Unix seconds.
    fn may_predate(&self, claims: &Claims, time: u64) -> bool {
        let latest = (Duration::from_secs(time) + CLOCK_SKEW).saturating_add(self.options.ttl);
        let expires = claims.exp.as_ref().and_then(Number::as_f64);
        claims.etcd_epoch.is_none() && expires.is_some_and(|at| at <= latest.as_secs_f64())
    }

    /// Reloads the key files whether or not they changed; on an error the current keys stay.
    pub fn reload(&self) -> Result<(), KeyError> {
        self.replace(&mut self.stamp.lock())
    }

    /// Reloads the key files if they changed or were invalid last time; errors are logged and
    /// counted.
    pub fn refresh(&self) {
        let mut stamp = self.stamp.lock();
        if self.fault().is_some() || Stamp::take(Self::files(&self.options)) != *stamp {
            let _ = self.replace(&mut stamp);
        }
    }

    /// Why the last reload of the JWT keys failed; `None` if it succeeded.
    pub fn fault(&self) -> Option<String> {
        self.error.lock().clone()
    }

    fn report_key_mode(&self) {
        if let Some(key) = &self.options.private_key {
            let gauge = self.exposed.with_label_values(&[key.display().to_string().as_str()]);
            gauge.set(i64::from(loose_mode(key).is_some()));
        }
    }

    fn files(options: &Jwt) -> impl Iterator<Item = &PathBuf> {
        [&options.public_key, &options.private_key].into_iter().flatten()
    }

    fn replace(&self, stamp: &mut Stamp) -> Result<(), KeyError> {
        *stamp = Stamp::take(Self::files(&self.options));
        match Keys::load(&self.options, self.loose) {
            Ok(keys) => {
                self.live.store(Arc::new(keys));
                *self.error.lock() = None;
                self.report_key_mode();
                self.reloads.with_label_values(&["success"]).inc();
                tracing::info!(method = self.options.method, "JWT keys reloaded");
                Ok(())
            }
            Err(error) => {
                self.reloads.with_label_values(&["failure"]).inc();
                let text = error.to_string();
                let before = self.error.lock().replace(text.clone());
                if before.as_ref() != Some(&text) {
                    tracing::error!(
                        error = %text,
                        "cannot reload the JWT keys; the current keys stay in use"
                    );
                }
                Err(error)
            }
        }
    }
}

#[cfg(any(test, feature = "testing"))]
pub(super) fn fuzz_keys(bytes: &[u8]) {
    keys::fuzz(bytes);
}

/// Parses fuzz input as a token and as a PKCS#8 key.
#[cfg(any(test, feature = "testing"))]
pub(super) fn fuzz(text: &str, bytes: &[u8]) {
    let _ = (Keys::secret(b"a secret").map(|keys| keys.claims(text)), der::inner_key(bytes));
}

/// A fuzz seed: a token that is valid under the secret which [`fuzz`] uses.
#[cfg(any(test, feature = "testing"))]
pub(super) fn signed() -> String {
    let claims = Claims {
        username: "alice".to_owned(),
        revision: 7.into(),
        exp: None,
        nbf: None,
        etcd_epoch: None,
    };
    let Some(keys) = Keys::secret(b"a secret") else { return Default::default() };
    let signed = keys.signer.map(|signer| encode(&Header::new(keys.algorithm), &claims, &signer));
    signed.and_then(Result::ok).unwrap_or_default()
}

#[cfg(test)]
mod tests;
