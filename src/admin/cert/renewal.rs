//! Renews certificates beside the CA keys, on behalf of commands that have another purpose.

use crate::report::Report;
use etcd_pki::certs::{Pki, Reason, Step, Verdict};

/// Renews the expired certificates, which an issuer would refuse. That is safe beside the CA keys,
/// since whoever has those could make any certificate. Revoked ones stay as they are.
pub(crate) fn renew_expired(pki: &Pki, report: &mut Report) -> Vec<Step> {
    let mut steps = Vec::new();
    for (_, files) in pki.layout().leaves() {
        let done = pki.judge(&files, &[]).and_then(|verdict| match verdict {
            Verdict::Replace(Reason::Expired) => pki.renew(&files, &[], None),
            _ => Ok(Vec::new()),
        });
        match done {
            Ok(done) => steps.extend(done),
            Err(error) => report.warn(error.to_string()),
        }
    }
    steps
}
