//! Finds members whose memory for clients is running out. The thresholds are those of
//! `packaging/alerts.yml`.

use super::report::Report;
use super::survey::Survey;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::telemetry::metrics::Metrics;
use etcd_base::types::byte_size::byte_size;

/// The part of the pool from which long-lived state is a warning. A single connection's watchers
/// are refused at 0.6.
const LASTING_WARNING: f64 = 0.5;
/// The part of the limit below which the pool is a warning. It never falls below an eighth.
const POOL_WARNING: f64 = 0.15;

pub(super) fn check(survey: &Survey, report: &mut Report) {
    for one in survey.seen() {
        report.add_all(shortage(&one.name, &one.probe.metrics));
    }
}

fn shortage(name: &str, metrics: &Metrics) -> Option<Finding> {
    let limit = metrics.value("etcd_rs_memory_limit_bytes")?;
    let pool = metrics.value("etcd_rs_client_memory_pool_bytes")?;
    let held = |holder| metrics.with("etcd_rs_client_memory_used_bytes", "holder", holder);
    let watchers = held("watchers_and_calls")?.value;
    let connections = held("connections")?.value;
    let advice = if watchers + connections > LASTING_WARNING * pool {
        "Look for a client that leaks watchers or connections. Otherwise, give the member more \
         memory: raise its container's limit, or --memory-limit if that is set."
    } else if pool < POOL_WARNING * limit {
        "The key index or other programs take the rest. Delete keys and compact, or give the \
         member more memory: raise its container's limit, or --memory-limit if that is set."
    } else {
        return None;
    };
    let size = |bytes: f64| byte_size(bytes as u64);
    let summary = format!("The memory of {name} is nearly used up, so it may soon refuse clients.");
    let evidence = [
        format!("its limit of {} leaves {} for clients", size(limit), size(pool)),
        format!(
            "watchers and calls hold {}, and connections {}",
            size(watchers),
            size(connections)
        ),
    ];
    Some(Finding::new(Severity::Warning, "memory", summary).evidence(evidence).advice(advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lived_state_or_a_small_pool_is_a_warning() {
        let warns = |pool: u32, watchers: u32| {
            let page = format!(
                "etcd_rs_memory_limit_bytes{{source=\"cgroup\"}} 1000\n\
                 etcd_rs_client_memory_pool_bytes {pool}\n\
                 etcd_rs_client_memory_used_bytes{{holder=\"connections\"}} 10\n\
                 etcd_rs_client_memory_used_bytes{{holder=\"responses\"}} 100\n\
                 etcd_rs_client_memory_used_bytes{{holder=\"watchers_and_calls\"}} {watchers}\n"
            );
            shortage("m1", &Metrics::parse(&page)).is_some()
        };
        assert_eq!([warns(800, 380), warns(800, 400), warns(125, 0)], [false, true, true]);
        assert!(shortage("of-go", &Metrics::parse("process_open_fds 9\n")).is_none());
    }
}
