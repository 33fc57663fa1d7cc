//! Names the cause when a peer URL leads to a server without HTTP/2, which is usually a proxy.

use std::sync::Arc;
use std::time::Duration;

use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::url::Url;
use etcd_net::transport::{Connection, Observed, Observer};

const REPEAT_AFTER: Duration = Duration::from_secs(15);

/// Clones share the limit on log lines.
#[derive(Clone)]
pub(super) struct Http1Warning(Arc<RateLimitedLog>);

impl Http1Warning {
    pub(super) fn new() -> Self {
        Self(Arc::new(RateLimitedLog::once_in(REPEAT_AFTER)))
    }

    pub(super) fn log(&self, url: &Url) {
        self.0.log(|_| {
            tracing::warn!(
                "peer-url" = %url,
                "the server at a peer URL speaks only HTTP/1.1, but members need HTTP/2; if it is \
                 a proxy, make it forward TCP connections unchanged"
            );
        });
    }

    /// Warns if the first response on `connection` is one of HTTP/1.
    pub(super) fn watch(&self, connection: Connection, url: &Url) -> Connection {
        Box::new(Observed::new(connection, FirstResponse(Some((self.clone(), url.clone())))))
    }
}

/// Is empty after the first read.
struct FirstResponse(Option<(Http1Warning, Url)>);

impl Observer for FirstResponse {
    fn on_read(&mut self, _bytes: usize) {}

    fn on_data(&mut self, data: &[u8]) {
        if let Some((warning, url)) = self.0.take()
            && data.starts_with(b"HTTP/1.")
        {
            warning.log(&url);
        }
    }
}
