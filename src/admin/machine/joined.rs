//! What an earlier join has left on this machine, so that repeating it needs no valid token.

use std::collections::BTreeSet;
use std::path::PathBuf;

use futures::future::join_all;
use serde::{Deserialize, Serialize};

use crate::cert::context::{self, Context};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::types::transition;
use etcd_base::types::url::Url;
use etcd_installation::CertTask;
use etcd_pki::certs::KeyType;
use etcd_pki::certs::{
    Action, Cas, CertError, Files, Layout, Owner, Present, Reason, RevocationList, Step,
    TrustState, Verdict, Wanted, read_json, remove_file, remove_tree, verdict, write_json,
};
use etcd_pki::issuer::{IssuerAddress, Role, Token, follow};
use etcd_proto::enrol::{FollowAnswer, FollowRequest};

/// `joined.json`: the IDs of the tokens whose join has finished in a certificate directory.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Joined {
    pub(super) tokens: BTreeSet<String>,
}

impl Joined {
    fn path(layout: &Layout) -> PathBuf {
        layout.dir().join("joined.json")
    }

    /// A damaged file only means that the issuer decides about the token.
    pub(crate) fn read(layout: &Layout) -> Self {
        read_json(&Self::path(layout)).ok().flatten().unwrap_or_default()
    }

    pub(crate) fn has(&self, token: &Token) -> bool {
        self.tokens.contains(&token.id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    pub(crate) fn add(layout: &Layout, token: &Token) -> Result<(), CertError> {
        let mut joined = Self::read(layout);
        joined.tokens.insert(token.id.clone());
        write_json(&Self::path(layout), &joined, Owner::of(layout.dir())?)
    }

    /// For a directory that gets another CA.
    pub(crate) fn forget(layout: &Layout) -> Result<(), CertError> {
        remove_tree(&transition::directory(layout.dir()))?;
        remove_file(&Self::path(layout)).map(drop)
    }
}

impl Report {
    pub(crate) fn enrolled(&mut self, name: &str, role: Role) {
        self.set("enrolled", true.into());
        self.set("name", name.into());
        self.set("role", role.as_str().into());
    }
}

/// The issuers at `address` that respond, with what they publish.
pub(crate) async fn responding(address: &IssuerAddress) -> Vec<(Url, FollowAnswer)> {
    let calls = address.issuers.iter().map(async |url| {
        Some((url.clone(), follow(address, url, FollowRequest::default()).await.ok()?))
    });
    join_all(calls).await.into_iter().flatten().collect()
}

/// Why one of these certificates, each with the hosts that it must name, needs more than its renewal.
pub(crate) fn certificate_problem(
    layout: &Layout,
    wanted: &[(Files, Vec<String>)],
    key_type: Option<KeyType>,
    context: &Context,
) -> Result<Option<String>, CommandError> {
    if let Some(path) = [layout.root(), layout.issuer()].iter().find(|path| !path.exists()) {
        return Ok(Some(format!("{} is missing", path.display())));
    }
    let mut trust = TrustState { cas: Cas::Any, ..layout.trust_state() };
    // A machine is not sent the list that revokes it.
    if let Ok(Some(address)) = IssuerAddress::read(&layout.issuer()) {
        let responses = context::block_on(responding(&address))?;
        let sent = responses.into_iter().filter_map(|(_, response)| response.revocations);
        for text in sent.flat_map(|lists| [lists.client, lists.peer]) {
            let lists = RevocationList::all_from_pem("", text.as_bytes()).unwrap_or_default();
            trust.revoked.extend(lists.iter().flat_map(RevocationList::serials));
        }
    }
    for (files, hosts) in wanted {
        let wanted = Wanted::hosts(hosts.clone());
        if let Verdict::Replace(reason) =
            verdict(&Present::read(files), &wanted, &trust, context.seconds())
            && reason != Reason::Due
        {
            return Ok(Some(format!("{} {reason}", files.certificate.display())));
        }
        if !layout.read_leaf_key(&files.key)?.is_some_and(|key| key.satisfies(key_type)) {
            return Ok(Some(format!(
                "{} has a different key type than --key-type requests",
                files.key.display()
            )));
        }
    }
    Ok(None)
}

pub(crate) fn kept(files: &Files) -> Step {
    Step { path: files.certificate.clone(), action: Action::Kept, what: "still valid".to_owned() }
}

/// How the member `name` gets into a cluster that exists; the end of a sentence.
pub(crate) fn how_to_rejoin(name: &str, layout: &Layout) -> String {
    let create = CertTask::CreateMemberToken { name, can_issue: true, standby: false };
    format!(
        "run {} on a member that has the CA keys, and then run `{}` on this machine",
        create.elsewhere(layout.dir()),
        CertTask::Rejoin { force: false }.command(layout.dir())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_released_file_is_read() {
        let sample = include_str!("../../../tests/released/prepared/joined.json");
        assert_eq!(serde_json::from_str::<Joined>(sample).unwrap().tokens.len(), 1);
    }
}
