//! The error type for creating and connecting a client.

use crate::transport::TlsError;
use etcd_base::types::url::UrlError;

/// Why a client could not be made or connected.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The list of endpoints is empty.
    #[error("no endpoints given: name at least one, such as 127.0.0.1:2379")]
    NoEndpoints,
    /// An endpoint is neither `host:port` nor a valid URL.
    #[error("endpoint {text:?}: {source}")]
    Endpoint {
        /// The endpoint as it was given.
        text: String,
        /// Why the endpoint is invalid.
        source: UrlError,
    },
    /// The TLS files cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// No endpoint responded in time; the text has the error of each.
    #[error("no endpoint responded: {0}")]
    Dial(String),
    /// The server refused the login.
    #[error("{}", .0.message())]
    Authenticate(Box<tonic::Status>),
}
