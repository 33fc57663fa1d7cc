//! The member id and cluster id that a data directory belongs to.

use serde::{Deserialize, Serialize};

use super::ids::{ClusterId, MemberId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Identity {
    pub member: MemberId,
    pub cluster: ClusterId,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data directory's identity is {found:?}, expected \"member=<hex> cluster=<hex>\"; \
     restore the directory from a backup"
)]
pub struct IdentityError {
    found: String,
}

impl Identity {
    /// The member and cluster id as the text that is stored in the data directory.
    pub fn to_text(self) -> String {
        format!("member={} cluster={}", self.member, self.cluster)
    }

    /// Parses the output of [`Self::to_text`].
    pub fn from_text(bytes: &[u8]) -> Result<Self, IdentityError> {
        let text = String::from_utf8_lossy(bytes);
        let word = |text: &str, name| u64::from_str_radix(text.strip_prefix(name)?, 16).ok();
        text.split_once(' ')
            .and_then(|(member, cluster)| {
                Some(Self {
                    member: MemberId(word(member, "member=")?),
                    cluster: ClusterId(word(cluster, "cluster=")?),
                })
            })
            .ok_or_else(|| IdentityError { found: text.chars().take(80).collect() })
    }
}

impl TryFrom<String> for Identity {
    type Error = IdentityError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::from_text(text.as_bytes())
    }
}

impl From<Identity> for String {
    fn from(identity: Identity) -> Self {
        identity.to_text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_back_what_it_wrote_and_nothing_else() {
        let identity = Identity { member: MemberId(0xabc), cluster: ClusterId(7) };
        assert_eq!(Identity::from_text(identity.to_text().as_bytes()), Ok(identity));
        for wrong in ["", "member=1", "member=x cluster=1", "cluster=1 member=1"] {
            assert!(Identity::from_text(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
