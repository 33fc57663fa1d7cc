//! `endpoint hashkv`.

use crate::commands::command;
use crate::commands::endpoint::target_endpoints;
use crate::print::endpoints::hashes;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::HashKvRequest;

const REV: Flag<i64> = Flag::new("rev", "maximum revision to hash; 0 is the newest");

pub(crate) static COMMAND: Command = Command {
    flags: &[REV.spec],
    run: Some(|_, parsed, environment| block_on(hash(parsed, environment))),
    description: "Members that hold the same data print the same hash for the same revision.",
    example: "endpoint hashkv --cluster --rev=1000",
    ..command("endpoint hashkv", "[flags]", "Prints the KV history hash of each endpoint")
};

async fn hash(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = Session::open(&mut parsed.values, environment).await?;
    let revision = parsed.values.get(&REV);
    let mut all = Vec::new();
    let mut last = None;
    for endpoint in target_endpoints(&session, parsed).await? {
        let client = session.at(&endpoint)?;
        let request = HashKvRequest { revision };
        match session.call(&client, client.maintenance().hash_kv(request)).await {
            Ok(response) => all.push((endpoint, response)),
            Err(status) => {
                let why = describe(&status);
                eprintln!("Failed to get the hash of endpoint {endpoint} ({why})");
                last = Some(why);
            }
        }
    }
    show(hashes(session.output, &all)?.as_bytes())?;
    last.map_or(Ok(()), |why| Err(Failure::new(ExitKind::Error, why)))
}
