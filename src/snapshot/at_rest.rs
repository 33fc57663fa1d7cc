//! Finds out whether a member encrypts its data at rest, and to which key its backups are encrypted.

use std::time::Duration;

use tokio::time::timeout;
use tonic::{Code, Response, Status};

use etcd_base::types::phrase::Phrase;
use etcd_base::types::version::too_old;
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

/// Calls the member that `client` reaches. The Go etcd lacks the service, and gives an empty response.
pub async fn encryption(client: &Client) -> Result<EncryptionResponse, Status> {
    let response = client.members().encryption(EncryptionRequest {}).await;
    response.map(Response::into_inner).or_else(empty_for_go_etcd)
}

fn empty_for_go_etcd(status: Status) -> Result<EncryptionResponse, Status> {
    match status.code() {
        // A member that has the service without this method may well encrypt.
        Code::Unimplemented if Phrase::UnknownMethod.is_in(status.message()) => {
            Err(Status::failed_precondition(too_old("the member")))
        }
        Code::Unimplemented => Ok(EncryptionResponse::default()),
        _ => Err(status),
    }
}

/// Whether the member says that it encrypts its data directory. One that does not respond does not.
pub async fn is_encrypted_at_rest(client: &Client) -> bool {
    let response = timeout(TIMEOUT, encryption(&client.once())).await;
    matches!(response, Ok(Ok(response)) if AtRest::of(&response) != AtRest::Plaintext)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_go_etcd_stores_plaintext_and_a_member_without_the_method_is_too_old() {
        let respond = |message| empty_for_go_etcd(Status::unimplemented(message));
        let go_etcd = respond("unknown service members.Members").unwrap();
        assert_eq!(AtRest::of(&go_etcd), AtRest::Plaintext);
        let refusal = respond("unknown method Encryption for service members.Members").unwrap_err();
        assert_eq!(refusal.message(), too_old("the member"));
    }
}
