//! Gauges for the earliest expiry among client certificates, so that a client which fails to renew
//! is noticed before it is locked out. A certificate is remembered for a day after its last
//! connection, because some clients connect only once a night.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use etcd_base::telemetry::metrics::{IntGaugeVec, Registry};
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;

/// Certificates with a shorter lifetime, in seconds, are ignored. They are renewed automatically
/// with about a week left or less, so an expiry alert would fire in every cycle.
const MIN_LIFETIME: i64 = 28 * 86_400;
/// How long a certificate is remembered after its last connection closed.
const REMEMBER_FOR: Duration = Duration::from_secs(86_400);
/// With more certificates tracked than this, one is forgotten when its last connection closes.
const MAX_REMEMBERED: usize = 4096;

/// The expiry times of recently seen client certificates, by listener; clones share them.
#[derive(Clone)]
pub(crate) struct ClientExpiries {
    first: IntGaugeVec,
    left: IntGaugeVec,
    known: Arc<Mutex<BTreeMap<CertificateKey, Usage>>>,
}

/// Listener, `notAfter` and serial number; sorts the earliest expiry of a listener first.
type CertificateKey = (&'static str, i64, String);

struct Usage {
    /// The number of open connections with this certificate.
    open: usize,
    /// When a connection with this certificate was last opened or closed.
    at: Instant,
}

impl ClientExpiries {
    pub(crate) fn new(registry: &Registry) -> Self {
        let first = registry.gauge_vec(
            "etcd_rs_tls_client_certificate_first_not_after_timestamp_seconds",
            "The earliest expiry time of the certificates that clients presented in the last \
             day, in Unix seconds, by listener; zero if no certificate was presented. \
             Certificates issued for less than four weeks do not count.",
            &["listener"],
        );
        let left = registry.gauge_vec(
            "etcd_rs_tls_client_certificate_first_expires_in_seconds",
            "The shortest remaining lifetime, in seconds, among the client certificates seen in \
             the last day, by listener; negative after expiry. Certificates issued for less than \
             four weeks do not count.",
            &["listener"],
        );
        Self { first, left, known: Arc::default() }
    }

    /// Records a connection with this client certificate until the guard is dropped.
    pub(crate) fn enter_with(
        &self,
        listener: &'static str,
        shown: &CertificateInfo,
        now: Instant,
    ) -> Option<ExpiryGuard> {
        if shown.not_after.saturating_sub(shown.not_before) < MIN_LIFETIME {
            self.publish(listener, &self.known.lock());
            return None;
        }
        Some(self.enter(listener, shown.not_after, &hex(&shown.serial), now))
    }

    fn enter(
        &self,
        listener: &'static str,
        not_after: i64,
        serial: &str,
        now: Instant,
    ) -> ExpiryGuard {
        let shown = (listener, not_after, serial.to_owned());
        let mut known = self.known.lock();
        let usage = known.entry(shown.clone()).or_insert(Usage { open: 0, at: now });
        usage.open += 1;
        usage.at = now;
        self.publish(listener, &known);
        drop(known);
        ExpiryGuard { expiries: self.clone(), shown }
    }

    fn leave(&self, shown: &CertificateKey, now: Instant) {
        let mut known = self.known.lock();
        if let Some(usage) = known.get_mut(shown) {
            usage.open -= 1;
            usage.at = now;
            if usage.open == 0 && known.len() > MAX_REMEMBERED {
                known.remove(shown);
            }
        }
        self.publish(shown.0, &known);
    }

    /// Forgets unconnected certificates that have expired or were not seen for a day, and updates
    /// the gauges. `unix` is `now` as Unix time.
    pub(crate) fn update(&self, now: Instant, unix: Duration) {
        let unix = unix.as_secs().cast_signed();
        let mut known = self.known.lock();
        let mut listeners: Vec<&'static str> =
            known.keys().map(|(listener, ..)| *listener).collect();
        listeners.dedup();
        known.retain(|(_, not_after, _), usage| {
            let is_recent =
                now.saturating_duration_since(usage.at) < REMEMBER_FOR && *not_after >= unix;
            usage.open > 0 || is_recent
        });
        for listener in listeners {
            self.publish(listener, &known);
            let left = self.left.with_label_values(&[listener]);
            match first(listener, &known) {
                Some(end) => left.set(end - unix),
                // Remove the gauge's series: no value can say that there is no client certificate.
                None => drop(self.left.remove_label_values(&[listener])),
            }
        }
    }

    fn publish(&self, listener: &'static str, known: &BTreeMap<CertificateKey, Usage>) {
        self.first.with_label_values(&[listener]).set(first(listener, known).unwrap_or_default());
    }
}

/// The earliest `notAfter` among the client certificates seen on a listener.
fn first(listener: &'static str, known: &BTreeMap<CertificateKey, Usage>) -> Option<i64> {
    let mut own = known.range((listener, i64::MIN, String::new())..);
    own.next().filter(|((found, ..), _)| *found == listener).map(|((_, end, _), _)| *end)
}

/// Marks a certificate as in use by one connection.
pub(crate) struct ExpiryGuard {
    expiries: ClientExpiries,
    shown: CertificateKey,
}

impl Drop for ExpiryGuard {
    fn drop(&mut self) {
        self.expiries.leave(&self.shown, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_expiry_is_reported_until_its_client_was_away_for_a_day() {
        let expiries = ClientExpiries::new(&Registry::new());
        let now = Instant::now();
        let shown = |listener: &str| expiries.first.with_label_values(&[listener]).get();
        let left = |listener: &str| expiries.left.with_label_values(&[listener]).get();
        let late = expiries.enter("client", 300, "a", now);
        let early = expiries.enter("client", 100, "b", now);
        let again = expiries.enter("client", 100, "b", now);
        let peer = expiries.enter("peer", 50, "c", now);
        let second = Duration::from_secs(1);
        expiries.update(now, 40 * second);
        assert_eq!((shown("client"), shown("peer")), (100, 50));
        assert_eq!((left("client"), left("peer")), (60, 10));
        drop((early, again));
        expiries.update(now + REMEMBER_FOR / 2, 41 * second);
        assert_eq!((shown("client"), left("client")), (100, 59), "it was here today");
        expiries.update(Instant::now() + REMEMBER_FOR + second, 42 * second);
        assert_eq!((shown("client"), left("client")), (300, 258), "it was not here for a day");
        // An expired certificate that is still connected has a negative number of seconds left.
        expiries.update(now, 60 * second);
        assert_eq!(left("peer"), -10);
        drop((late, peer));
        expiries.update(now, 60 * second);
        assert_eq!(
            (shown("client"), shown("peer")),
            (300, 0),
            "nobody comes again with what is over"
        );
        expiries.update(Instant::now() + REMEMBER_FOR + second, 61 * second);
        assert_eq!(shown("client"), 0);
    }

    #[test]
    fn remembered_certificates_are_bounded() {
        let expiries = ClientExpiries::new(&Registry::new());
        let now = Instant::now();
        for serial in 0..2 * MAX_REMEMBERED {
            drop(expiries.enter("client", 100, &serial.to_string(), now));
        }
        assert_eq!(expiries.known.lock().len(), MAX_REMEMBERED);
    }
}
