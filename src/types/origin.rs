//! Where the data of a store first came from.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::ids::{ClusterId, MemberId};

/// What a store held before its first entry. A store that joins takes the origin of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Origin {
    /// Nothing.
    Bootstrapped,
    /// A snapshot or an archive, at this revision.
    Restored { revision: i64 },
    /// The data of a cluster of the Go etcd, in which these members had served.
    Converted { cluster: ClusterId, served: BTreeSet<MemberId> },
}

impl Origin {
    /// Whether stores of the two origins can belong to one history.
    pub fn agrees_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Converted { cluster: one, .. }, Self::Converted { cluster, .. }) => {
                one == cluster
            }
            _ => self == other,
        }
    }

    /// Whether there was data before the first entry.
    pub fn has_data(&self) -> bool {
        *self != Self::Bootstrapped
    }

    /// Whether `member` had served before the conversion.
    pub fn has_served(&self, member: MemberId) -> bool {
        matches!(self, Self::Converted { served, .. } if served.contains(&member))
    }

    pub fn parse(text: &str) -> Option<Self> {
        let hex = |word| u64::from_str_radix(word, 16).ok();
        let mut words = text.split(' ');
        match words.next()? {
            "bootstrapped" => Some(Self::Bootstrapped),
            "restored" => Some(Self::Restored { revision: words.next()?.parse().ok()? }),
            "converted" => Some(Self::Converted {
                cluster: ClusterId(hex(words.next()?)?),
                served: words.map(|word| hex(word).map(MemberId)).collect::<Option<_>>()?,
            }),
            _ => None,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bootstrapped => out.write_str("bootstrapped"),
            Self::Restored { revision } => write!(out, "restored {revision}"),
            Self::Converted { cluster, served } => {
                write!(out, "converted {cluster}")?;
                served.iter().try_for_each(|member| write!(out, " {member}"))
            }
        }
    }
}

impl TryFrom<String> for Origin {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("expected bootstrapped, restored or converted")
    }
}

impl From<Origin> for String {
    fn from(origin: Origin) -> Self {
        origin.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_reads_back() {
        for text in ["bootstrapped", "restored 42", "converted 9", "converted 9 1 2f"] {
            assert_eq!(Origin::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "restored", "restored x", "converted", "converted 9 z", "cloned"] {
            assert_eq!(Origin::parse(text), None, "{text}");
        }
    }
}
