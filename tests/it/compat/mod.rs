//! Runs the same requests against real etcd and ours, and compares the responses.

mod clients;
mod concurrency;
mod ctl;
pub(crate) mod differences;
mod gateway;
mod http;
mod json_clients;
mod kv;
mod lease;
mod maintenance;
mod metrics;

mod snapshots;
mod txn;
mod utl;
mod versions;
mod watch;
mod websocket;

pub(crate) use crate::support::server::{Kind, Server};
pub(crate) use crate::support::session::Session;

/// Plays `scenario` on a fresh real server and on a fresh one of ours and compares the records.
macro_rules! side_by_side {
    ($name:ident, $scenario:path) => {
        $crate::compat::side_by_side!($name, $scenario, $crate::support::reference::folder);
    };
    ($name:ident, $scenario:path, $folder:path) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs real etcd"]
        async fn $name() {
            let folder = $folder();
            let mut tries = 0;
            let expected = loop {
                let reference = $crate::compat::Kind::Reference(folder.clone());
                let server = $crate::compat::Server::start(&reference);
                let mut session = $crate::compat::Session::connect(&server.url()).await;
                $scenario(&mut session).await;
                let record = session.into_record();
                tries += 1;
                // Three timeouts in a row are not caused by load.
                if tries == 3 || !$crate::compat::has_timeout(&record) {
                    break record;
                }
            };
            let server = $crate::compat::Server::start(&$crate::compat::Kind::Ours);
            let mut session = $crate::compat::Session::connect(&server.url()).await;
            $scenario(&mut session).await;
            $crate::compat::differences::assert_same_as(&folder, &expected, &session.into_record());
        }
    };
}
pub(crate) use side_by_side;

/// Whether a request timed out. Such a record of the reference is useless, so the scenario is
/// repeated.
pub(crate) fn has_timeout(record: &[String]) -> bool {
    let silent = record.iter().find(|line| line.contains("Timeout expired"));
    silent.inspect(|request| eprintln!("the reference timed out on: {request}")).is_some()
}

/// Fails with the first lines in which the records differ.
pub(crate) fn assert_same(expected: &[String], got: &[String]) {
    let differences: Vec<String> = expected
        .iter()
        .zip(got)
        .filter(|(expected, got)| expected != got)
        .take(8)
        .map(|(expected, got)| format!("\n etcd: {expected}\n ours: {got}"))
        .collect();
    assert!(differences.is_empty(), "responses differ from etcd's:{}", differences.concat());
    assert_eq!(expected.len(), got.len(), "one of the records is longer");
}
