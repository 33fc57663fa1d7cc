//! The same conversation with real etcd and with ours must read the same.

mod clients;
mod ctl;
mod ctl_keys;
mod ctl_leases;
mod ctl_mirror;
mod ctl_terminal;
mod ctl_watches;
mod gateway;
mod http;
mod json_clients;
mod kv;
mod lease;
mod maintenance;
mod metrics;
mod recipes;
mod snapshots;
mod txn;
mod utl;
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
                // What happens three times is no accident.
                if tries == 3 || !$crate::compat::lacks_an_answer(&record) {
                    break record;
                }
            };
            let server = $crate::compat::Server::start(&$crate::compat::Kind::Ours);
            let mut session = $crate::compat::Session::connect(&server.url()).await;
            $scenario(&mut session).await;
            $crate::compat::assert_same(&expected, &session.into_record());
        }
    };
}
pub(crate) use side_by_side;

/// Whether a request had no answer when its time was over. Of the reference that tells nothing: it is asked anew.
pub(crate) fn lacks_an_answer(record: &[String]) -> bool {
    let silent = record.iter().find(|line| line.contains("Timeout expired"));
    silent
        .inspect(|request| eprintln!("the reference has left this without an answer: {request}"))
        .is_some()
}

/// Fails with the first places where the records part.
pub(crate) fn assert_same(expected: &[String], got: &[String]) {
    let parted: Vec<String> = expected
        .iter()
        .zip(got)
        .filter(|(expected, got)| expected != got)
        .take(8)
        .map(|(expected, got)| format!("\n etcd: {expected}\n ours: {got}"))
        .collect();
    assert!(parted.is_empty(), "answers differ from etcd's:{}", parted.concat());
    assert_eq!(expected.len(), got.len(), "one of the conversations is longer");
}
