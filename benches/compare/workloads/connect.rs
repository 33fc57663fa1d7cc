//! Workload: clients that open a connection for each request, as scripts and health checks do.

use std::time::Duration;

use crate::Error;
use crate::client::calls::RANGE;
use crate::client::keys;
use crate::client::measure::{Client, measure};
use crate::client::wire::Target;
use crate::figures::Sample;
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;

/// One operation is a full handshake and a get.
pub(crate) async fn run(
    in_flight: usize,
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let target = server.wire(identity).await?.target;
    measure(server, scale, vec![target; in_flight], 1).await
}

impl Client for Target {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        self.clone().connect().await?.call(RANGE, &keys::get(0)).await?;
        Ok(None)
    }
}
