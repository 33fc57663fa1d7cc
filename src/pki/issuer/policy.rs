//! Reads the cluster's policy from its members, for a machine that joins.

use std::time::Duration;

use futures::future::join_all;
use tonic::{Code, Response, Status};

use super::members::{Cluster, NotYet};
use etcd_base::types::phrase::Phrase;
use etcd_base::types::version::too_old;
use etcd_config::Policy;
use etcd_config::policy::Item;
use etcd_proto::enrol::Applicant;
use etcd_proto::etcdserverpb::Member;
use etcd_proto::members::{EncryptionRequest, EncryptionResponse};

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
        let is_complete = shown.get(Item::AuditOutput).is_some();
        if is_complete {
            return Ok(shown);
        }
        // With `--listen-client-http-urls` this port has no metrics.
        let response = client.members().encryption(EncryptionRequest {}).await;
        policy_of_response(response.map(Response::into_inner))
    }
}

fn policy_of_response(response: Result<EncryptionResponse, Status>) -> Result<Policy, NotYet> {
    let old_member = || NotYet::Wait(too_old("a member"));
    match response {
        Ok(response) => {
            let policy = Policy::from_json(&response.policy).ok_or_else(old_member)?;
            Ok(policy.with_encryption(!response.master_key_id.is_empty()))
        }
        // The Go etcd lacks the whole service, and never encrypts.
        Err(status) if Phrase::UnknownService.is_in(status.message()) => {
            Ok(Policy::default().with_encryption(false))
        }
        Err(status) if Phrase::UnknownMethod.is_in(status.message()) => Err(old_member()),
        Err(status) => Err(NotYet::Wait(format!("the cluster says: {}", status.message()))),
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
    fn the_go_etcd_does_not_encrypt_and_a_member_without_a_policy_is_too_old() {
        let go_etcd = Status::unimplemented("unknown service members.Members");
        assert_eq!(policy_of_response(Err(go_etcd)).unwrap().is_encrypted(), Some(false));
        let no_method =
            Status::unimplemented("unknown method Encryption for service members.Members");
        for response in [Err(no_method), Ok(EncryptionResponse::default())] {
            assert_eq!(policy_of_response(response).unwrap_err().to_string(), too_old("a member"));
        }
    }
}
