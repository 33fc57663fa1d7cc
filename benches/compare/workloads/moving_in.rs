//! Workloads: members of a reference are stopped, and a program is started with the same flags on
//! their directories. For the reference that is a restart, for ours a conversion.

use fastrand::Rng;
use rustix::process::Signal;

use crate::Error;
use crate::client::keys;
use crate::figures::{Figure, Outcome, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::program::Program;
use crate::server::Server;
use crate::workloads::fleet::Part;

const VALUE_BYTES: usize = 4_000;
/// What a member of ours logs while the others run the Go etcd.
const WAITING: &str = "waiting for a majority";

pub(crate) async fn run(
    megabytes: usize,
    program: &Program,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let count = fill(megabytes, server, identity).await?;
    server.use_program(program);
    if server.addresses().count() == 1 {
        return Ok(one(count, server, identity).await?.into());
    }
    Ok(three(count, server, identity, options).await?.into())
}

/// The time until a sole member serves again, and its peak memory until then.
async fn one(count: u64, server: &mut Server, identity: &Identity) -> Result<Sample, Error> {
    server.end(0, Signal::TERM)?;
    let took = server.start_again(identity).await?;
    let peak = server.usage()?.peak;
    check(count, server, identity).await?;
    Ok(Sample::from([(Figure::Duration, took.as_secs_f64()), (Figure::Peak, peak as f64 / 1e6)]))
}

/// The longest gap between two acknowledged puts of etcd's Go client, which has the addresses of all
/// three members, while each is stopped and started as `systemctl restart` does it.
async fn three(
    count: u64,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let flags = ["--load=rollout".to_owned(), format!("--timeout={}s", options.timeout.as_secs())];
    let mut writer = Part::start(&flags, server, identity, options)?;
    let mut longest_gap = || writer.send("report").and_then(|()| writer.report::<f64>());
    longest_gap()?;
    let mut waiting = None;
    for member in 0..3 {
        server.end(member, Signal::TERM)?;
        let started = server.begin_again(member)?;
        if member == 0 && server.is_ours() {
            waiting = Some(started.logged(WAITING)?);
            continue;
        }
        server.admit(member, started)?;
        waiting.take().map_or(Ok(()), |first| server.admit(0, first))?;
    }
    let gap = longest_gap()?;
    writer.finish()?;
    check(count, server, identity).await?;
    Ok(Sample::from([(Figure::Gap, gap * 1e3)]))
}

/// Returns the number of keys.
async fn fill(megabytes: usize, server: &Server, identity: &Identity) -> Result<u64, Error> {
    let count = (megabytes * 1_000_000 / VALUE_BYTES) as u64;
    let put = |number, rng: &mut Rng| keys::put_of(VALUE_BYTES, number, rng);
    keys::fill_with(&server.connect(identity, 1).await?, count, put).await?;
    server.idle().await?;
    Ok(count)
}

/// Fails unless every member has all of the keys `0..count`.
async fn check(count: u64, server: &Server, identity: &Identity) -> Result<(), Error> {
    for wire in server.connect(identity, server.addresses().count()).await? {
        let found = keys::count(&wire, count, 0).await?;
        if found != count {
            return Err(format!("a member has {found} of {count} acknowledged keys").into());
        }
    }
    Ok(())
}
