//! Workload: a real kube-apiserver creates and then updates ConfigMaps, and its etcd is measured.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use fastrand::Rng;
use http::Method;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::wire::Wire;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::{Server, free_addresses};

const IN_FLIGHT: u64 = 32;
const NAMESPACE: &str = "/api/v1/namespaces/default";
/// Random 64-bit numbers in one ConfigMap: 1 KiB in hex.
const NUMBERS: usize = 64;
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Flags that let kube-apiserver run without a Kubernetes cluster.
const STANDALONE_FLAGS: [&str; 6] = [
    "--bind-address=127.0.0.1",
    "--advertise-address=127.0.0.1",
    "--endpoint-reconciler-type=none",
    "--authorization-mode=AlwaysAllow",
    "--service-account-issuer=https://localhost",
    "--service-cluster-ip-range=192.0.2.0/24",
];

/// Starts kube-apiserver on `server` and writes ConfigMaps through it.
pub(crate) async fn run(
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let program = options.kube_apiserver.as_deref().filter(|_| !identity.is_plain());
    let program = program.ok_or("it needs --kube-apiserver and mutual TLS")?;
    let mut api_server = ApiServer::start(program, &identity.api_server_flags(server.address()?))?;
    let wire = api_server.ready(identity).await?;
    let _profile = server.profile(&IN_FLIGHT.to_string()).await?;
    let objects = options.scale.objects;
    let before = server.usage()?;
    let start = Instant::now();
    for method in [Method::POST, Method::PUT] {
        let write = |first| write_every(first, objects, method.clone(), wire.clone());
        let clients: JoinSet<_> = (0..IN_FLIGHT).map(write).collect();
        clients.join_all().await.into_iter().collect::<Result<(), _>>()?;
    }
    let writes = 2.0 * objects as f64;
    let after = server.usage()?;
    let rate = writes / start.elapsed().as_secs_f64();
    Ok(Sample::from([
        (Figure::Rate, rate),
        (Figure::Cpu, (after.cpu - before.cpu).as_secs_f64() * 1e6 / writes),
        (Figure::Resident, after.resident as f64 / 1e6),
    ]))
}

async fn write_every(first: u64, objects: u64, method: Method, wire: Wire) -> Result<(), Error> {
    // kube-apiserver does not store an update that changes nothing, so updates get another seed.
    let updates = method == Method::PUT;
    let mut rng = Rng::with_seed(2 * first + u64::from(updates));
    for number in (first..objects).step_by(IN_FLIGHT as usize) {
        let name = format!("object-{number}");
        let text: Vec<_> = (0..NUMBERS).map(|_| format!("{:016x}", rng.u64(..))).collect();
        let object = json!({ "metadata": { "name": name }, "data": { "text": text.concat() } });
        let all = format!("{NAMESPACE}/configmaps");
        let path = if updates { format!("{all}/{name}") } else { all };
        wire.json(method.clone(), &path, object.to_string()).await?;
    }
    Ok(())
}

/// A kube-apiserver process, killed on drop.
struct ApiServer {
    child: Child,
    address: String,
    log: NamedTempFile,
}

impl ApiServer {
    fn start(program: &Path, flags: &[String]) -> Result<Self, Error> {
        let address = free_addresses(1)?.remove(0);
        let log = NamedTempFile::new()?;
        let (_, port) = address.split_once(':').ok_or("an address without a port")?;
        let mut command = Command::new(program);
        command.env_clear().args(STANDALONE_FLAGS).args(flags).args(["--secure-port", port]);
        let child = command.stderr(File::create(log.path())?).spawn();
        let child = child.map_err(|error| format!("cannot run {}: {error}", program.display()))?;
        Ok(Self { child, address, log })
    }

    /// Waits until kube-apiserver accepts writes, and returns a connection to it.
    async fn ready(&mut self, identity: &Identity) -> Result<Wire, Error> {
        let start = Instant::now();
        while start.elapsed() < START_TIMEOUT && self.child.try_wait()?.is_none() {
            if let Some(wire) = identity.connect(&self.address, 1).await.unwrap_or_default().pop()
                && wire.json(Method::GET, "/readyz", String::new()).await.is_ok()
                && wire.json(Method::GET, NAMESPACE, String::new()).await.is_ok()
            {
                return Ok(wire);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let log = std::fs::read_to_string(self.log.path())?;
        Err(format!("the API server did not start: {}", log.lines().last().unwrap_or_default())
            .into())
    }
}

impl Drop for ApiServer {
    fn drop(&mut self) {
        // Killing fails if the process has already exited.
        let _dead = self.child.kill();
        let _reaped = self.child.wait();
    }
}
