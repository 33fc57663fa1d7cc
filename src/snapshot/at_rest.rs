//! Finds out whether a member encrypts its data at rest, and to which key its backups are encrypted.

use std::time::Duration;

use tokio::time::timeout;
use tonic::{Code, Status};

use etcd_net::client::Client;
use etcd_proto::members::{EncryptionRequest, EncryptionResponse};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The key for the backups of an encrypted member. It holds no secret.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupKey {
    /// The age public key.
    pub recipient: String,
    /// The private key, which only the member's master key opens.
    pub sealed: String,
}

/// How a member stores its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtRest {
    Plaintext,
    Encrypted(BackupKey),
    /// Encrypted, by a member that has no backup key, such as a FIPS build.
    WithoutBackupKey,
}

impl AtRest {
    pub fn of(response: &EncryptionResponse) -> Self {
        if response.master_key_id.is_empty() {
            Self::Plaintext
        } else if response.backup_recipient.is_empty() {
            Self::WithoutBackupKey
        } else {
            let recipient = response.backup_recipient.clone();
            Self::Encrypted(BackupKey { recipient, sealed: response.sealed_backup_key.clone() })
        }
    }
}

/// Calls the member that `client` reaches. The Go etcd lacks the method, and gives an empty response.
pub async fn encryption(client: &Client) -> Result<EncryptionResponse, Status> {
    match client.members().encryption(EncryptionRequest {}).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(EncryptionResponse::default()),
        response => Ok(response?.into_inner()),
    }
}

/// Whether the member says that it encrypts its data directory. One that does not respond does not.
pub async fn is_encrypted_at_rest(client: &Client) -> bool {
    let response = timeout(TIMEOUT, encryption(&client.once())).await;
    matches!(response, Ok(Ok(response)) if AtRest::of(&response) != AtRest::Plaintext)
}
