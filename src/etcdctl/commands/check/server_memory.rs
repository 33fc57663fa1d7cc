//! Reads the resident memory of the first endpoint's server from its `/metrics`.

use etcd_base::telemetry::metrics::Metrics;
use etcd_command::failure::{ExitKind, Failure};
use etcd_net::client::Client;

const NAME: &str = "process_resident_memory_bytes";

pub(crate) async fn memory(client: &Client) -> Result<u64, Failure> {
    let endpoint = client.endpoints().first().map_or("", |endpoint| endpoint.text.as_str());
    let to_failure = |why: String| {
        let text = format!("cannot read the memory usage of {endpoint} from its /metrics: {why}");
        Failure::new(ExitKind::Error, text)
    };
    let text = client.page("/metrics").await.map_err(to_failure)?;
    let bytes = Metrics::parse(&text).value(NAME);
    bytes.map(|bytes| bytes as u64).ok_or_else(|| to_failure(format!("there is no {NAME}")))
}
