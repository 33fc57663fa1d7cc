//! The `etcdctl check datascale` command.

use crate::commands::check::workload::Workload;
use crate::commands::check::{
    AUTO_COMPACT, AUTO_DEFRAG, LOAD, clean_up, interruptible, load, require_empty_prefix,
    server_memory,
};
use crate::commands::command;
use crate::print::endpoints::size;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show;

flags! { FLAGS + [AUTO_COMPACT, AUTO_DEFRAG, LOAD];
    PREFIX: String = "prefix",
        "prefix of the keys that the test writes", default("/etcdctl-check-datascale/");
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(datascale(parsed, environment))),
    description: "Writes many keys, removes them again and reports how much the server's \
                  memory grew:\n\
                  10000 pairs of 1 kB with --load=s, 100000 with m, 1 million with l, 3 million \
                  with xl.\n\
                  Needs one endpoint, which must serve /metrics.",
    example: "check datascale --load=m --auto-compact --auto-defrag",
    ..command("check datascale", "[options] [flags]", "Checks the memory usage of data on a server")
};

/// (key-value pairs, clients) for each `--load` of `check datascale`.
const DATASCALE: [(u64, usize); 4] =
    [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1_000)];

const SCALE_KEY: usize = 512;

const SCALE_VALUE: usize = 512;

async fn datascale(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let (pairs, clients) = load(&parsed.values, DATASCALE)?;
    let prefix = parsed.values.get(&PREFIX);
    let rate = None;
    let work = Workload { prefix, key: SCALE_KEY, value: SCALE_VALUE, clients, pairs, rate };
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    if session.endpoints().len() != 1 {
        let text =
            "check datascale measures the memory of one server: specify exactly one endpoint";
        return Err(Failure::bad_args(text));
    }
    require_empty_prefix(&session, &work.prefix, "").await?;
    let before = server_memory::memory(&session.client).await?;
    show(
        format!(
            "Start data scale check for work load [{pairs} key-value pairs, {} bytes per key-value, \
             {clients} concurrent clients].\n",
            SCALE_KEY + SCALE_VALUE
        )
        .as_bytes(),
    )?;
    let check = async {
        let written = work.write(&session).await;
        let after = server_memory::memory(&session.client).await;
        clean_up(&session, &parsed.values, &work.prefix).await?;
        Ok((written?, after?))
    };
    let (outcome, after) = interruptible(&parsed.values, &work.prefix, check).await?;
    if let Some(signal) = outcome.stopped {
        let text = format!("{}: the test keys have been removed", signal.name());
        return Err(Failure::new(ExitKind::Interrupted, text));
    }
    if !outcome.errors.is_empty() {
        let errors = outcome.errors.iter();
        let errors = errors.map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}\n"));
        let text = format!("FAIL: too many errors\n{}", errors.collect::<String>());
        show(text.as_bytes())?;
        return Err(Failure::silent(ExitKind::Error));
    }
    let used = after.saturating_sub(before);
    let each = used / pairs.max(1);
    show(
        format!(
            "PASS: Approximate system memory used : {:.2} MB.\nLatency: {}\nVerdict: {pairs} pairs of \
             {} took about {} each in the server's memory\n",
            used as f64 / 1_000_000.0,
            outcome.latencies.summary(),
            size((SCALE_KEY + SCALE_VALUE) as u64),
            size(each)
        )
        .as_bytes(),
    )
}
