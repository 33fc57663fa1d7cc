//! Where the data of a store first came from.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::history::{History, HistoryId};
use etcd_base::types::ids::{ClusterId, MemberId};

/// What a store held before its first entry. A store that joins takes the origin of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Origin {
    /// Nothing.
    Bootstrapped,
    /// A snapshot or an archive, at this revision.
    Restored { revision: i64 },
    /// What `etcd recover` has restored in place of these histories, the newest first.
    Recovered { revision: i64, replaced: Vec<HistoryId> },
    /// The data of a cluster of the Go etcd, in which these members had served.
    Converted { cluster: ClusterId, served: BTreeSet<MemberId> },
}

impl Origin {
    /// Whether stores of the two origins can belong to one history.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Converted { cluster: one, .. }, Self::Converted { cluster, .. }) => {
                one == cluster
            }
            (Self::Restored { revision: one }, Self::Recovered { revision, .. })
            | (Self::Recovered { revision: one, .. }, Self::Restored { revision }) => {
                one == revision
            }
            _ => self == other,
        }
    }

    pub fn restored(revision: i64, replaced: Vec<HistoryId>) -> Self {
        if replaced.is_empty() {
            Self::Restored { revision }
        } else {
            Self::Recovered { revision, replaced }
        }
    }

    /// The revision at which a restored store has begun.
    pub fn revision(&self) -> Option<i64> {
        match self {
            Self::Restored { revision } | Self::Recovered { revision, .. } => Some(*revision),
            Self::Bootstrapped | Self::Converted { .. } => None,
        }
    }

    /// The histories that an operator has given up for the one with this origin.
    pub fn replaced(&self) -> &[HistoryId] {
        match self {
            Self::Recovered { replaced, .. } => replaced,
            _ => &[],
        }
    }

    pub fn replaces(&self, history: History) -> bool {
        history.id().is_some_and(|id| self.replaced().contains(&id))
    }

    /// Whether there was data before the first entry.
    pub fn has_data(&self) -> bool {
        *self != Self::Bootstrapped
    }

    /// Whether `member` had served before the conversion.
    pub(crate) fn has_served(&self, member: MemberId) -> bool {
        matches!(self, Self::Converted { served, .. } if served.contains(&member))
    }

    pub fn parse(text: &str) -> Option<Self> {
        let hex = |word| u64::from_str_radix(word, 16).ok();
        let mut words = text.split(' ');
        match words.next()? {
            "bootstrapped" => Some(Self::Bootstrapped),
            "restored" => Some(Self::restored(
                words.next()?.parse().ok()?,
                words.map_while(HistoryId::parse).collect(),
            )),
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
            Self::Recovered { revision, replaced } => {
                write!(out, "restored {revision}")?;
                replaced.iter().try_for_each(|history| write!(out, " {history}"))
            }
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
