//! The rules for a pod that finds the Secret of the CAs empty.

use std::collections::BTreeMap;
use std::ops::ControlFlow::Continue;

use super::{PodFacts, PodWait, report_volume, wait};
use crate::decide::Rule;
use crate::{Contents, Facts, Step};

#[derive(Clone, Debug, Default)]
pub struct CaFacts {
    /// `None` if this pod has no copy of the CAs.
    pub copy: Option<CopyStamp>,
    /// Whether this pod has followed the Secret until it was emptied.
    pub is_current: bool,
    /// The times of their copies, as pods have reported them since then.
    pub reports: BTreeMap<u32, Option<u64>>,
    /// Whether the other pods have had the time to refill the Secret, or to report.
    pub is_overdue: bool,
    /// Whether an operator has requested this pod's copy, or new CAs.
    pub requests_copy: bool,
    pub requests_new: bool,
}

/// When a copy was taken from the Secret, and how many pods there were.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyStamp {
    pub time: u64,
    pub replicas: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CaWait {
    /// These pods may have a newer copy than this one.
    NewerCopy(Vec<u32>),
    /// The first pod creates CAs once all volumes are known to be empty.
    Bootstrap,
    Refill,
    /// No pod is known to have a copy.
    Request,
}

pub(super) fn next_step(facts: &Facts, pod: &PodFacts, cas: &CaFacts) -> Rule<Step> {
    if cas.copy.is_some() && (cas.is_current || cas.requests_copy) {
        return Continue(Step::RefillCas);
    }
    let record = match &pod.record {
        Ok(record) => record,
        Err(failure) => return wait(PodWait::Api(failure.error.clone())),
    };
    let own = cas.copy.map(|copy| copy.time);
    let copy_exists = own.is_some() || cas.reports.values().any(Option::is_some);
    if copy_exists && cas.reports.get(&pod.ordinal) != Some(&own) {
        return Continue(Step::RecordCopy(own));
    }
    if let Some(copy) = cas.copy {
        let may_be_newer = |other: &u32| cas.reports.get(other).is_none_or(|time| *time > own);
        let pods: Vec<u32> = (0..record.replicas.max(copy.replicas)).filter(may_be_newer).collect();
        return if pods.is_empty() {
            Continue(Step::RefillCas)
        } else {
            wait(PodWait::Cas(CaWait::NewerCopy(pods)))
        };
    }
    let has_data = facts.contents.holds_data();
    let is_first = match facts.contents {
        // Pods that have converted earlier may have CAs.
        Contents::GoEtcd | Contents::Converting => record.history.is_none() && cas.is_overdue,
        _ => pod.ordinal == 0 && !has_data && record.is_unused(),
    };
    if is_first && !copy_exists || cas.is_overdue && cas.requests_new {
        return Continue(Step::CreateCas);
    }
    report_volume(facts, pod)?;
    wait(PodWait::Cas(match record.history {
        _ if copy_exists => CaWait::Refill,
        None if !has_data => CaWait::Bootstrap,
        _ if cas.is_overdue => CaWait::Request,
        _ => CaWait::Refill,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::HistoryId;
    use crate::{ClusterRecord, Flags, PodStage, RestoreProgress, decide};

    #[test]
    fn a_pod_with_go_data_creates_cas_only_after_the_others_have_had_their_time() {
        for switches in 0..32 {
            let [is_overdue, requests_new, is_recorded, is_reported, is_converting] =
                [1, 2, 4, 8, 16].map(|bit| switches & bit != 0);
            let reports = [(0, None), (1, is_reported.then_some(5))].into();
            let history = is_recorded.then_some(HistoryId(7));
            let pod = PodFacts {
                ordinal: 0,
                is_held: false,
                record: Ok(ClusterRecord { replicas: 3, history, ..ClusterRecord::default() }),
                restore: RestoreProgress::NotWritten,
                restored: None,
                stage: PodStage::Cas(CaFacts {
                    reports,
                    is_overdue,
                    requests_new,
                    ..CaFacts::default()
                }),
            };
            let contents = if is_converting { Contents::Converting } else { Contents::GoEtcd };
            let facts = Facts { pod: Some(pod), ..Facts::new(Flags::default(), contents) };
            let creates = is_overdue && (requests_new || !is_recorded && !is_reported);
            assert_eq!(decide(&facts) == Step::CreateCas, creates, "{facts:#?}");
        }
    }
}
