//! Reads the cluster's policy from its members, for a machine that joins.

use std::time::Duration;

use futures::future::join_all;
use tonic::{Code, Status};

use super::members::{Cluster, NotYet};
use etcd_base::types::phrase::Phrase;
use etcd_config::Policy;
use etcd_proto::enrol::Applicant;
use etcd_proto::etcdserverpb::Member;
use etcd_proto::members::EncryptionRequest;

const TIMEOUT: Duration = Duration::from_secs(3);
/// The details of the status that refuses a machine without a master key.
pub(super) const NEEDS_MASTER_KEY: &[u8] = b"needs-master-key";

impl Cluster {
    /// The policy of the member at the endpoints, merged with those at the client URLs of `others`.
    /// Fails if none of them responds.
    pub async fn policy(&self, others: Vec<Vec<String>>) -> Result<Policy, NotYet> {
        let others: Vec<Self> = others.into_iter().map(|urls| self.at(urls)).collect();
        let mut calls = Vec::new();
        for other in &others {
            calls.push(other.policy_of_one());
        }
        let (own, others) = tokio::join!(self.policy_of_one(), join_all(calls));
        match others.into_iter().flatten().reduce(Policy::merge) {
            Some(others) => Ok(own.unwrap_or_default().merge(others)),
            None => own,
        }
    }

    /// The policy for the machine `name`, whose predecessor is not waited for.
    pub(super) async fn policy_for(
        &self,
        name: &str,
        members: &[Member],
    ) -> Result<Policy, NotYet> {
        self.policy(client_urls_without(name, members)).await
    }

    async fn policy_of_one(&self) -> Result<Policy, NotYet> {
        let late = || NotYet::Wait("the cluster did not respond in time".to_owned());
        let call = Box::pin(self.read_policy());
        tokio::time::timeout(TIMEOUT, call).await.unwrap_or_else(|_| Err(late()))
    }

    async fn read_policy(&self) -> Result<Policy, NotYet> {
        let client = self.connect().await?;
        let shown = Policy::of_metrics(&client.page("/metrics").await.unwrap_or_default());
        if shown.is_encrypted().is_some() {
            return Ok(shown);
        }
        // With `--listen-client-http-urls` this port has no metrics.
        match client.members().encryption(EncryptionRequest {}).await {
            Ok(response) => {
                let response = response.into_inner();
                let policy = Policy::from_json(&response.policy).unwrap_or_default();
                Ok(policy.with_encryption(!response.master_key_id.is_empty()))
            }
            Err(status) if status.code() == Code::Unimplemented => {
                Ok(policy_if_unimplemented(&status))
            }
            Err(status) => Err(NotYet::Wait(format!("the cluster says: {}", status.message()))),
        }
    }
}

/// The Go etcd lacks the whole service, and never encrypts. Our earlier releases lack only the
/// method, and some of them encrypt.
fn policy_if_unimplemented(status: &Status) -> Policy {
    if Phrase::UnknownService.is_in(status.message()) {
        Policy::default().with_encryption(false)
    } else {
        Policy::default()
    }
}

fn client_urls_without(name: &str, members: &[Member]) -> Vec<Vec<String>> {
    let others = members.iter().filter(|it| it.name != name && !it.client_ur_ls.is_empty());
    others.map(|member| member.client_ur_ls.clone()).collect()
}

/// Refuses a machine that would begin a store in plaintext for an encrypted cluster.
pub(super) fn check_master_key(
    policy: &Policy,
    applicant: Option<&Applicant>,
    members: &[Member],
) -> Result<(), Status> {
    let Some(applicant) = applicant.filter(|it| it.lacks_master_key) else { return Ok(()) };
    let id = applicant.member_id;
    let keeps_store = id != 0 && (members.is_empty() || members.iter().any(|it| it.id == id));
    if keeps_store || policy.is_encrypted() != Some(true) {
        return Ok(());
    }
    let text = "the cluster encrypts its data, and the joining machine has no master key \
         (--encryption-key)";
    Err(Status::with_details(Code::FailedPrecondition, text, NEEDS_MASTER_KEY.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_release_without_metrics_may_encrypt_and_the_go_etcd_does_not() {
        for (message, is_encrypted) in [
            ("unknown service members.Members", Some(false)),
            ("unknown method Encryption for service members.Members", None),
            ("", None),
        ] {
            let policy = policy_if_unimplemented(&Status::unimplemented(message));
            assert_eq!(policy.is_encrypted(), is_encrypted, "{message}");
        }
    }
}
