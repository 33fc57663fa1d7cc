//! The tokens of `etcd prepare`, which are made before any issuer exists.

use std::time::Duration;

use super::records::{Record, Role, Tokens};
use super::token::Token;
use super::{IssuerAddress, IssuerError};
use crate::certs::{CaFile, CertError, Layout, Pki, Step};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_net::transport::random;
use etcd_proto::enrol::{self as proto, Preparation, PreparedMember};

/// One token for each name and address. The first also holds the issuing CAs, and what its issuer
/// must know of the other tokens. `expires` is in Unix seconds.
pub fn prepare_tokens(
    cas: &[CaFile],
    issuer: &IssuerAddress,
    members: &[(String, String)],
    expires: u64,
) -> Result<Vec<Token>, IssuerError> {
    let size = u32::try_from(members.len()).unwrap_or(u32::MAX);
    let mut tokens = Vec::new();
    let mut others = Vec::new();
    for (name, address) in members {
        let prepared =
            Preparation { address: address.clone(), expires, size, ..Preparation::default() };
        let token = Token {
            issuers: issuer.issuers.clone(),
            root: issuer.root.clone(),
            id: hex(&random::<8>()?),
            secret: random::<32>()?.to_vec().into(),
            role: Role::Member,
            client_role: None,
            name: name.clone(),
            can_issue: true,
            standby: false,
            prepared: Some(prepared),
        };
        if !tokens.is_empty() {
            others.push(PreparedMember {
                name: name.clone(),
                address: address.clone(),
                token_id: token.id.clone(),
                secret_sha256: hex(&sha256(&token.secret)),
            });
        }
        tokens.push(token);
    }
    if let Some(first) = tokens.first_mut().and_then(|token| token.prepared.as_mut()) {
        first.others = others;
        first.ca_files = encode(cas);
    }
    Ok(tokens)
}

fn encode(cas: &[CaFile]) -> Vec<proto::CaFile> {
    let encode_one =
        |file: &CaFile| proto::CaFile { name: file.name.clone(), text: file.text.to_string() };
    cas.iter().map(encode_one).collect()
}

impl Token {
    /// This prepared token, with `cas` instead of the CAs that it has.
    #[must_use]
    pub fn with_cas(&self, cas: &[CaFile]) -> Self {
        let mut token = self.clone();
        if let Some(prepared) = &mut token.prepared {
            prepared.ca_files = encode(cas);
        }
        token
    }

    /// Whether this is the first of the prepared tokens, after its CAs were removed. Only that token
    /// names its own machine as the issuer.
    pub fn has_lost_cas(&self) -> bool {
        self.prepared.as_ref().is_some_and(|prepared| {
            let is_own = |issuer: &Url| issuer.host() == prepared.address;
            prepared.ca_files.is_empty() && self.issuers.first().is_some_and(is_own)
        })
    }
}

/// The token of the machine that bootstraps a prepared cluster.
#[derive(Clone, Copy)]
pub struct FirstToken<'a> {
    pub(super) issuer: &'a Url,
    pub(super) prepared: &'a Preparation,
}

impl<'a> FirstToken<'a> {
    pub fn of(token: &'a Token) -> Option<Self> {
        let prepared = token.prepared.as_ref().filter(|it| !it.ca_files.is_empty())?;
        Some(Self { issuer: token.issuers.first()?, prepared })
    }

    /// Where the other machines run their issuers, once they are members.
    pub fn other_issuers(self) -> Vec<Url> {
        let port = self.issuer.port().unwrap_or(super::PORT);
        self.prepared.others.iter().map(|other| Url::https(&other.address, port)).collect()
    }

    pub(super) fn records(self) -> Vec<Record> {
        let record = |other: &PreparedMember| Record {
            id: other.token_id.clone(),
            secret_sha256: other.secret_sha256.clone(),
            role: Role::Member,
            client_role: None,
            name: other.name.clone(),
            hosts: vec![other.address.clone()],
            expires: self.prepared.expires,
            uses_left: 1,
            address: Some(other.address.clone()),
            keys: Vec::new(),
            member: None,
            revoked: false,
            can_issue: true,
            standby: false,
        };
        self.prepared.others.iter().map(record).collect()
    }

    /// Installs the CAs and the other machines' tokens. One that is spent or revoked here stays so.
    pub fn install(self, layout: &Layout, now: Duration) -> Result<Vec<Step>, CertError> {
        let files = self.prepared.ca_files.iter();
        let files: Vec<CaFile> = files
            .map(|file| CaFile { name: file.name.clone(), text: file.text.clone().into() })
            .collect();
        let steps = Pki::import_cas(layout, &files, now)?;
        let pki = Pki::open(Layout::of(layout.dir()), now)?;
        let tokens = Tokens::beside(&pki.layout().ca_dir());
        for record in self.records() {
            if tokens.find(&record.id)?.is_none() {
                tokens.write(&pki, &record)?;
            }
        }
        Ok(steps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_token_without_its_cas_differs_from_the_others() {
        let cas = [CaFile { name: "ca/client-ca.key".to_owned(), text: "key".to_owned().into() }];
        for host in ["192.0.2.1", "2001:db8::1", "db1.example.org"] {
            let issuers = vec![Url::https(host, 2382)];
            let issuer = IssuerAddress { issuers, root: vec![1; 32], generation: 0 };
            let members = [("db1", host), ("db2", "192.0.2.2")];
            let members = members.map(|(name, address)| (name.to_owned(), address.to_owned()));
            let tokens = prepare_tokens(&cas, &issuer, &members, 7).unwrap();
            let spent = Token::parse(&tokens[0].with_cas(&[]).to_text()).unwrap();
            assert!(spent.has_lost_cas() && FirstToken::of(&spent).is_none(), "{host}");
            assert!(!tokens.iter().any(Token::has_lost_cas), "{host}");
            assert_eq!(spent.with_cas(&cas), tokens[0]);
        }
    }

    #[test]
    fn only_the_first_token_has_the_cas_and_the_others_work_from_their_address_alone() {
        let cas = [CaFile { name: "ca/client-ca.key".to_owned(), text: "key".to_owned().into() }];
        let issuers = vec![Url::https("192.0.2.1", 2382)];
        let issuer = IssuerAddress { issuers, root: vec![1; 32], generation: 0 };
        let members = [1, 2].map(|number| (format!("db{number}"), format!("192.0.2.{number}")));
        let tokens = prepare_tokens(&cas, &issuer, &members, 7).unwrap();
        assert_eq!(Token::parse(&tokens[0].to_text()).as_ref(), Ok(&tokens[0]));
        assert!(FirstToken::of(&tokens[1]).is_none());
        let records = FirstToken::of(&tokens[0]).unwrap().records();
        assert!(records.len() == 1 && records[0].is_secret(&tokens[1].secret));
        for (source, is_accepted) in [
            ("192.0.2.2:9", true),
            ("[::ffff:192.0.2.2]:9", true),
            ("192.0.2.3:9", false),
            ("127.0.0.1:9", false),
            ("?", false),
        ] {
            assert_eq!(records[0].check_source(source).is_ok(), is_accepted, "{source}");
        }
    }
}
