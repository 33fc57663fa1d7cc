//! A running `etcdctl archive run`, observed through its metrics.

use std::net::TcpStream;
use std::path::PathBuf;

use etcd::types::clock::unix_time;
use serde_json::Value;

use super::Archive;
use crate::support::cluster::address::reserve;
use crate::support::http;
use crate::support::process::Process;
use crate::support::wait::eventually;

/// Shorter than the defaults, which would only make the tests wait.
const QUICK: [&str; 2] = ["--flush-interval=50ms", "--takeover-timeout=1s"];

pub(in crate::archive) struct Agent {
    pub(in crate::archive) process: Process,
    metrics: String,
    root: PathBuf,
}

impl Archive {
    /// Starts an agent, and waits until the archive can be restored.
    pub(in crate::archive) fn agent(&self, endpoints: &[String], flags: &[&str]) -> Agent {
        let mut agent = self.launch(endpoints, flags);
        agent.wait_timelines(1);
        agent
    }

    /// Starts an agent without waiting for it.
    pub(in crate::archive) fn launch(&self, endpoints: &[String], flags: &[&str]) -> Agent {
        let metrics = reserve().to_string();
        let mut command = self.command(&["run", "--listen-metrics", &metrics]);
        command.args(endpoints).args(["--dial-timeout=60s"]).args(QUICK).args(flags);
        Agent { process: Process::start(&mut command), metrics, root: self.root.clone() }
    }
}

impl Agent {
    /// The value of the series `etcd_rs_archive_NAME`.
    pub(in crate::archive) fn metric(&mut self, name: &str) -> f64 {
        self.wait("its listener", |agent| TcpStream::connect(&agent.metrics).is_ok());
        let body = http::request(&self.metrics, "GET", "/metrics").body;
        let series = format!("etcd_rs_archive_{name} ");
        let value = body.lines().find_map(|line| line.strip_prefix(&series));
        value.unwrap_or_else(|| panic!("no {series}in {body}")).parse().unwrap()
    }

    /// Waits until `/health` has this status, and returns its body.
    pub(in crate::archive) fn wait_health(&mut self, status: u16) -> String {
        self.wait("its listener", |agent| TcpStream::connect(&agent.metrics).is_ok());
        eventually(&format!("the agent's health to be {status}"), || {
            let response = http::request(&self.metrics, "GET", "/health");
            (response.status == status).then_some(response.body)
        })
    }

    pub(in crate::archive) fn wait_line(&mut self, part: &str) {
        self.process.wait_line(part, |line| line.contains(part).then_some(()));
    }

    /// Waits until the agent has ended with an error, and returns that.
    pub(in crate::archive) fn refusal(mut self) -> String {
        assert_eq!(self.process.wait_end().code(), Some(1), "{:?}", self.process.output());
        self.process.wait_line("an error", |line| line.strip_prefix("Error: ").map(str::to_owned))
    }

    pub(in crate::archive) fn wait_metric(&mut self, name: &str, is_reached: impl Fn(f64) -> bool) {
        self.wait(name, |agent| is_reached(agent.metric(name)));
    }

    /// Waits until this agent has reported `count` timelines as restorable.
    pub(in crate::archive) fn wait_timelines(&mut self, count: usize) {
        self.wait("a restorable timeline", |agent| {
            let lines = agent.process.printed();
            lines.iter().filter(|line| line.starts_with("Restorable from revision ")).count()
                >= count
        });
    }

    /// Waits until the store holds a revision.
    pub(in crate::archive) fn wait_revision(&mut self, revision: i64) {
        self.wait_metric("revision", |stored| stored >= revision as f64);
    }

    /// Waits until the agent has read a revision, which a compaction then cannot take from it.
    pub(in crate::archive) fn wait_received(&mut self, revision: i64) {
        self.wait_metric("received_revision", |received| received >= revision as f64);
    }

    /// Waits until the heartbeat says that the store has every revision up to this call.
    pub(in crate::archive) fn catch_up(&mut self) {
        let called = unix_time().as_millis();
        self.wait("to catch up", |agent| {
            agent.heartbeat()["time"].as_u64().is_some_and(|time| u128::from(time) > called)
        });
    }

    fn heartbeat(&self) -> Value {
        let read = |path: PathBuf| -> Value {
            serde_json::from_slice(&std::fs::read(path).unwrap_or_default()).unwrap_or_default()
        };
        let series = std::fs::read_dir(self.root.join("heartbeats/000000")).into_iter().flatten();
        match series.flatten().map(|entry| entry.path()).max() {
            Some(newest) => read(newest)["value"].clone(),
            None => read(self.root.join("active.json")),
        }
    }

    /// Waits until the agent has failed once more at the store.
    pub(in crate::archive) fn wait_store_failure(&mut self) {
        const FAILURES: &str = "failures_total{operation=\"store\"}";
        let before = self.metric(FAILURES);
        self.wait_metric(FAILURES, |failures| failures > before);
    }

    /// Stops the agent once it has caught up.
    pub(in crate::archive) fn stop(mut self) {
        self.catch_up();
        self.terminate();
    }

    pub(in crate::archive) fn terminate(mut self) {
        self.process.signal("TERM");
        assert!(self.process.wait_end().success());
    }

    fn wait(&mut self, what: &str, is_reached: impl Fn(&mut Self) -> bool) {
        eventually(&format!("the agent: {what}"), || {
            assert!(!self.process.has_ended(), "the agent has ended before: {what}");
            is_reached(self).then_some(())
        });
    }
}
