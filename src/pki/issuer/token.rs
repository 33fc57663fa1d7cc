//! The join token that an operator copies from the issuer's machine to a new one.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use zeroize::Zeroizing;

use super::records::Role;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::hash::sha256;
use etcd_base::types::url::Url;
use etcd_proto::enrol as proto;

/// The start of every join token, which marks the format and its version.
const PREFIX: &str = "etcd1.";
/// Length of the truncated SHA-256 at the end, which distinguishes a truncated or mistyped token
/// from a wrong one.
const CHECKSUM_BYTES: usize = 4;
/// Length in bytes of a join token's root CA pin, and of its secret.
const HASH_BYTES: usize = 32;
/// A longer join token is rejected without decoding it.
const MAX_LENGTH: usize = 32 << 10;

/// The decoded contents of a join token.
#[derive(Clone, PartialEq)]
pub struct Token {
    /// The issuer's URLs, in the order to try.
    pub issuers: Vec<Url>,
    /// SHA-256 of the root CA's public key (SPKI).
    pub root: Vec<u8>,
    /// The ID under which the certificate issuer stores this join token.
    pub id: String,
    /// The join token's secret, which authenticates its holder. The issuer stores only a hash.
    pub secret: Zeroizing<Vec<u8>>,
    pub role: Role,
    /// The role that a client will get, if the token states one. The issuer goes by its record.
    pub client_role: Option<CertificateRole>,
    /// The joining machine's name: the common name of its certificates, and its member name.
    pub name: String,
    /// Whether the joining machine also gets the keys of the issuing CAs.
    pub can_issue: bool,
    /// Whether the member stays a learner.
    pub standby: bool,
    /// What `etcd prepare` adds.
    pub prepared: Option<proto::Preparation>,
}

impl Eq for Token {}

impl std::fmt::Debug for Token {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Leave the token's secret out of the debug output.
        out.debug_struct("Token").field("id", &self.id).field("name", &self.name).finish()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "this is not a token: it must begin with {PREFIX}; `etcd cert token create` creates one"
    )]
    Prefix,
    /// The join token's base64 encoding or checksum is wrong.
    #[error("the token is damaged: copy all of it, on one line")]
    Damaged,
    /// The join token decodes, but one of its fields has an unsupported value.
    #[error("the token cannot be used: {0}; the issuer may be running a newer version")]
    Content(String),
}

impl Token {
    pub fn to_text(&self) -> String {
        let message = proto::Token {
            issuers: self.issuers.iter().map(ToString::to_string).collect(),
            root: self.root.clone().into(),
            id: self.id.clone(),
            secret: self.secret.to_vec().into(),
            role: self.role.as_str().to_owned(),
            client_role: self.client_role.map(|role| role.to_string()).unwrap_or_default(),
            name: self.name.clone(),
            can_issue: self.can_issue,
            standby: self.standby,
            prepared: self.prepared.clone(),
        };
        Self::armour(&message.encode_to_vec())
    }

    /// Formats a join token as text: the prefix, then `bytes` and their checksum in base64.
    pub(super) fn armour(bytes: &[u8]) -> String {
        let check = sha256(bytes);
        let bytes: Vec<u8> =
            bytes.iter().chain(check.iter().take(CHECKSUM_BYTES)).copied().collect();
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Ignores white space, which mail programs and terminals put into a long line.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let text: String = text.split_whitespace().collect();
        let body = text.strip_prefix(PREFIX).ok_or(TokenError::Prefix)?;
        if body.len() > MAX_LENGTH {
            return Err(TokenError::Damaged);
        }
        let bytes = URL_SAFE_NO_PAD.decode(body).map_err(|_| TokenError::Damaged)?;
        let (body, check) = bytes
            .len()
            .checked_sub(CHECKSUM_BYTES)
            .and_then(|end| bytes.split_at_checked(end))
            .ok_or(TokenError::Damaged)?;
        if !sha256(body).starts_with(check) {
            return Err(TokenError::Damaged);
        }
        let message = proto::Token::decode(body).map_err(|_| TokenError::Damaged)?;
        Self::read(message)
    }

    fn read(message: proto::Token) -> Result<Self, TokenError> {
        let invalid = |text: &str| TokenError::Content(text.to_owned());
        let urls = message.issuers.iter().map(|text| Url::parse(text));
        let issuers =
            urls.collect::<Result<Vec<_>, _>>().map_err(|error| invalid(&error.to_string()))?;
        if issuers.is_empty() || issuers.iter().any(|url| !url.scheme.is_tls()) {
            return Err(invalid("the token must contain the https URL of an issuer"));
        }
        if message.root.len() != HASH_BYTES || message.secret.len() != HASH_BYTES {
            return Err(invalid("the token's CA fingerprint or secret has the wrong length"));
        }
        let role =
            Role::parse(&message.role).ok_or_else(|| invalid("the token's role is unknown"))?;
        Ok(Self {
            issuers,
            root: message.root.to_vec(),
            id: message.id,
            secret: message.secret.to_vec().into(),
            role,
            client_role: CertificateRole::parse(&message.client_role),
            name: message.name,
            can_issue: message.can_issue,
            standby: message.standby,
            prepared: message.prepared,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> Token {
        Token {
            issuers: vec![Url::parse("https://db1:2382").unwrap()],
            root: vec![1; HASH_BYTES],
            id: "0011223344556677".to_owned(),
            secret: vec![2; HASH_BYTES].into(),
            role: Role::Member,
            client_role: None,
            name: "db2".to_owned(),
            can_issue: true,
            standby: true,
            prepared: None,
        }
    }

    #[test]
    fn a_token_is_read_as_it_was_written_and_hides_its_secret() {
        let text = token().to_text();
        assert_eq!(Token::parse(&format!(" {text}\n")), Ok(token()));
        assert_eq!(Token::parse(&format!("{}\r\n  {}", &text[..40], &text[40..])), Ok(token()));
        assert_eq!(format!("{:?}", token()), "Token { id: \"0011223344556677\", name: \"db2\" }");
    }

    #[test]
    fn a_truncated_or_mistyped_token_is_reported_as_damaged() {
        let text = token().to_text();
        for end in PREFIX.len()..text.len() {
            assert_eq!(Token::parse(&text[..end]), Err(TokenError::Damaged), "{end}");
        }
        let wrong = text.replacen('A', "B", 1);
        assert_eq!(Token::parse(&wrong), Err(TokenError::Damaged));
        assert_eq!(Token::parse("hello"), Err(TokenError::Prefix));
    }

    #[test]
    fn an_issuer_without_tls_and_short_secrets_are_refused() {
        let plain = Token { issuers: vec![Url::parse("http://db1:1").unwrap()], ..token() };
        let short = Token { secret: vec![2; 5].into(), ..token() };
        for bad in [plain, short] {
            assert!(matches!(Token::parse(&bad.to_text()), Err(TokenError::Content(_))), "{bad:?}");
        }
    }
}
