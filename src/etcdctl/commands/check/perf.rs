//! `check perf`.

use std::time::Duration;

use crate::commands::check::workload::{Outcome, Workload};
use crate::commands::check::{
    AUTO_COMPACT, AUTO_DEFRAG, LOAD, clean_up, interruptible, load, require_empty_prefix,
};
use crate::commands::command;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;

flags! { FLAGS + [AUTO_COMPACT, AUTO_DEFRAG, LOAD];
    DURATION: Duration = "duration", "how long to write", default("1m0s");
    PREFIX: String = "prefix",
        "prefix of the keys that the test writes", default("/etcdctl-check-perf/");
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(perf(parsed, environment))),
    description: "Writes at a fixed rate for a minute, removes what was written and reports \
                  whether the\n\
                  cluster kept up: 150 writes/s with --load=s, 1000 with m, 8000 with l, 15000 \
                  with xl.\n\
                  The exit code is 1 if the cluster was too slow.",
    example: "check perf --load=m --auto-compact --auto-defrag",
    ..command("check perf", "[options] [flags]", "Checks the performance of a cluster")
};

/// (writes per second, clients) for each `--load` of `check perf`.
const PERF: [(u64, usize); 4] = [(150, 50), (1_000, 200), (8_000, 500), (15_000, 1_000)];

const PERF_KEY: usize = 256;

const PERF_VALUE: usize = 1_024;

/// The thresholds for PASS: slowest request, standard deviation in seconds, share of the target
/// rate.
const SLOWEST: Duration = Duration::from_millis(500);

const DEVIATION: f64 = 0.1;

const THROUGHPUT: f64 = 0.9;

async fn perf(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let (rate, clients) = load(&parsed.values, PERF)?;
    let duration = parsed.values.get(&DURATION);
    let pairs = (rate as f64 * duration.as_secs_f64()).round() as u64;
    let work = Workload {
        prefix: parsed.values.get(&PREFIX),
        key: PERF_KEY,
        value: PERF_VALUE,
        clients,
        pairs,
        rate: Some(rate),
    };
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    require_empty_prefix(&session, &work.prefix, "'").await?;
    let check = async {
        let written = work.write(&session).await;
        // Delete the keys even if the run failed or was interrupted.
        clean_up(&session, &parsed.values, &work.prefix).await?;
        written
    };
    verdict(rate, &interruptible(&parsed.values, &work.prefix, check).await?)
}

/// Prints etcd's PASS and FAIL lines, with our latency percentiles and advice before the last one.
fn verdict(rate: u64, outcome: &Outcome) -> Result<(), Failure> {
    let mut lines = Vec::new();
    let mut good = outcome.errors.is_empty();
    if !good {
        lines.push("FAIL: too many errors".to_owned());
        let errors = outcome.errors.iter();
        lines.extend(errors.map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}")));
    }
    let seconds = outcome.took.as_secs_f64().max(f64::EPSILON);
    let reached = outcome.latencies.count() as f64 / seconds;
    let whole = reached.round();
    let mut line = |passed: bool, pass: String, fail: String| {
        good &= passed;
        lines.push(if passed { format!("PASS: {pass}") } else { format!("FAIL: {fail}") });
    };
    let kept_up = reached / rate as f64 > THROUGHPUT;
    line(
        kept_up,
        format!("Throughput is {whole} writes/s"),
        format!("Throughput too low: {whole} writes/s"),
    );
    let slowest = outcome.latencies.slowest();
    let text = slowest.as_secs_f64();
    line(
        slowest <= SLOWEST,
        format!("Slowest request took {text:.6}s"),
        format!("Slowest request took too long: {text:.6}s"),
    );
    let deviation = outcome.latencies.deviation();
    line(
        deviation <= DEVIATION,
        format!("Stddev is {deviation:.6}s"),
        format!("Stddev too high: {deviation:.6}s"),
    );
    if let Some(signal) = outcome.stopped {
        lines.push(format!("Stopped after {seconds:.1}s ({})", signal.name()));
    }
    lines.push(format!("Latency: {}", outcome.latencies.summary()));
    lines.push(advice(rate, kept_up, outcome));
    lines.push(if good { "PASS" } else { "FAIL" }.to_owned());
    show((lines.join("\n") + "\n").as_bytes())?;
    if good { Ok(()) } else { Err(Failure::silent(ExitKind::Error)) }
}

fn advice(rate: u64, kept_up: bool, outcome: &Outcome) -> String {
    let typical = outcome.latencies.quantile(500);
    let rare = outcome.latencies.quantile(990);
    let text = if !outcome.errors.is_empty() {
        "requests failed: check the errors above and `endpoint status` before trusting the other \
         results"
    } else if !kept_up {
        return format!(
            "Verdict: the cluster does not sustain {rate} writes/s; the disks' fsync and the \
             network between members are the usual limits"
        );
    } else if rare > SLOWEST || outcome.latencies.slowest() > SLOWEST {
        "the cluster keeps up, but some requests wait too long: check for other work on the same \
         disks"
    } else if rare > typical * 10 && rare > Duration::from_millis(100) {
        "the cluster keeps up; one request in a hundred is much slower than most"
    } else {
        return format!("Verdict: the cluster sustains {rate} writes/s with time to spare");
    };
    format!("Verdict: {text}")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::commands::check::latencies::Latencies;

    #[test]
    fn a_slow_cluster_fails_and_a_fast_one_does_not() {
        let outcome = |writes: u64, took: Duration| {
            let mut latencies = Latencies::default();
            (0..writes).for_each(|_| latencies.record(took));
            let errors = BTreeMap::new();
            let took = Duration::from_secs(1);
            Outcome { latencies, errors, took, stopped: None }
        };
        let quick = Duration::from_millis(2);
        assert!(verdict(150, &outcome(150, quick)).is_ok());
        assert!(verdict(150, &outcome(100, quick)).is_err(), "too few");
        assert!(verdict(150, &outcome(150, Duration::from_secs(1))).is_err(), "too late");
        let mut failed = outcome(150, quick);
        failed.errors.insert("x".to_owned(), 1);
        assert!(verdict(150, &failed).is_err(), "errors");
        assert!(advice(150, true, &outcome(150, quick)).contains("150 writes/s"));
    }

    #[test]
    fn load_accepts_short_and_long_names() {
        let flags = crate::ETCDCTL.find("check perf").unwrap().all_flags();
        for (word, expected) in [("m", 1_000), ("medium", 1_000), ("xLarge", 15_000)] {
            let line = [std::ffi::OsString::from(format!("--load={word}"))];
            let parsed = etcd_base::args::parse(&line, &flags).unwrap();
            assert_eq!(load(&parsed.values, PERF).unwrap().0, expected);
        }
    }
}
