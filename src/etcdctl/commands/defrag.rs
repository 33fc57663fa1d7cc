//! The `etcdctl defrag` command.

use std::time::Instant;

use crate::commands::command;
use crate::commands::endpoint::{CLUSTER, target_endpoints};
use crate::progress::Progress;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_base::types::go_formats;
use etcd_base::types::version::Level;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::DefragmentRequest;
use etcdutl::encryption::KEY;
use etcdutl::offline::with_private_umask;

flags! { FLAGS + [CLUSTER, KEY];
    DATA_DIR: String = "data-dir", "data directory of a stopped member to defragment";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(defrag(parsed, environment))),
    description: "Returns the space of deleted data to the file system, one member after the\n\
                  other. A member of the Go etcd serves no requests while it is being\n\
                  defragmented.",
    example: "defrag --cluster",
    ..command("defrag", "[flags]", "Defragments the storage of the members at --endpoints")
};

async fn defrag(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    if !parsed.values.text(&DATA_DIR).is_empty() {
        eprintln!("Use `etcdutl defrag` instead: etcd 3.6 accepts --data-dir only in etcdutl.\n");
        return with_private_umask(etcdutl::defrag, parsed);
    }
    if parsed.values.is_given(&KEY) {
        return Err(Failure::bad_args(
            "--encryption-key needs --data-dir: a running member already has its key",
        ));
    }
    let session = Session::open(&mut parsed.values, environment).await?;
    let endpoints = target_endpoints(&session, parsed).await?;
    let mut failed = false;
    for (index, endpoint) in endpoints.iter().enumerate() {
        let mut progress = Progress::new();
        let number = index + 1;
        progress.update(|| format!("defragmenting {endpoint} ({number} of {})", endpoints.len()));
        let client = session.at(endpoint)?;
        let mut maintenance = client.maintenance();
        let begun = Instant::now();
        let ended = session.call(&client, maintenance.defragment(DefragmentRequest {})).await;
        drop(progress);
        let took = go_formats::duration(begun.elapsed());
        let (took, before_error) = match session.output.level {
            Level::V3_5 => (String::new(), ""),
            Level::V3_7 => (format!(". took {took}"), "."),
        };
        match ended {
            Ok(_) => {
                show(format!("Finished defragmenting etcd member[{endpoint}]{took}\n").as_bytes())?
            }
            Err(status) => {
                failed = true;
                let why = describe(&status);
                eprintln!(
                    "Failed to defragment etcd member[{endpoint}]{took}{before_error} ({why})"
                );
            }
        }
    }
    if failed { Err(Failure::silent(ExitKind::Error)) } else { Ok(()) }
}
