//! A forgotten `--force-new-cluster`, seen from a machine without the member's settings.

use super::{Operator, finding};
use crate::support::server::{Kind, Server};

#[test]
fn a_member_reports_that_it_was_started_with_force() {
    for is_forced in [true, false] {
        let flag = format!("--force-new-cluster={is_forced}");
        let server = Server::start_with(&Kind::Ours, "http", &[flag.as_str()]);
        let report = Operator::new(&server.url(), &[]).loses(&[]);
        let found = finding(&report, "force-new-cluster", "default was started with");
        assert_eq!(found.is_some(), is_forced, "{report}");
        assert_eq!(report.to_string().contains("unless those members have a quorum"), is_forced);
    }
}
