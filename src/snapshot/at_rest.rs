//! Finds out whether a backup in plaintext would undo a member's encryption at rest.

use std::time::Duration;

use tokio::time::timeout;

use etcd_net::client::Client;
use etcd_proto::members::EncryptionRequest;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the member that `client` reaches says that it encrypts its data directory. A Go etcd,
/// an earlier release and a member that does not respond do not say so.
pub async fn is_encrypted_at_rest(client: &Client) -> bool {
    let mut members = client.once().members();
    let response = timeout(TIMEOUT, members.encryption(EncryptionRequest {})).await;
    matches!(response, Ok(Ok(response)) if !response.get_ref().master_key_id.is_empty())
}
