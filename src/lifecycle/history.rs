//! What tells two histories apart whose cluster IDs, member IDs, terms and indexes are equal.
//!
//! A history is everything that follows from one bootstrap, restore, import or forced new cluster.
//! Its first leader gives it a random ID. Each store has a random *incarnation* too, and members
//! remember each other's, so a member that comes back with another store is recognised.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use etcd_base::types::ids::MemberId;

/// The random ID of a history. Text form is unpadded lower-case hex.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryId(pub u64);

impl HistoryId {
    pub fn parse(text: &str) -> Option<Self> {
        hex(text).map(Self)
    }
}

impl fmt::Display for HistoryId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:x}", self.0)
    }
}

/// The history that a store belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum History {
    /// The store began empty and has not followed a leader yet, so it holds nothing.
    Blank,
    /// The store was restored, imported or written by an earlier release, or its leader has not
    /// named the history yet.
    Unnamed,
    Named(HistoryId),
}

impl History {
    pub fn id(self) -> Option<HistoryId> {
        match self {
            Self::Named(id) => Some(id),
            Self::Blank | Self::Unnamed => None,
        }
    }

    /// Whether both histories have IDs, and these differ.
    pub fn differs_from(self, other: Self) -> bool {
        self.id().zip(other.id()).is_some_and(|(one, other)| one != other)
    }
}

impl fmt::Display for History {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Blank => out.write_str("blank"),
            Self::Unnamed => out.write_str("unnamed"),
            Self::Named(id) => id.fmt(out),
        }
    }
}

/// A store's history, and the incarnations that it knows of, including its own. The text form is
/// the history followed by ` MEMBER=INCARNATION` for each member.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Lineage {
    pub history: History,
    pub incarnations: BTreeMap<MemberId, u64>,
}

impl Lineage {
    /// A lineage that knows no incarnation.
    pub fn of(history: History) -> Self {
        Self { history, incarnations: BTreeMap::new() }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let history = match words.next()? {
            "blank" => History::Blank,
            "unnamed" => History::Unnamed,
            id => History::Named(HistoryId::parse(id)?),
        };
        let pair = |word: &str| {
            let (member, incarnation) = word.split_once('=')?;
            Some((MemberId(hex(member)?), hex(incarnation)?))
        };
        Some(Self { history, incarnations: words.map(pair).collect::<Option<_>>()? })
    }
}

impl fmt::Display for Lineage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.history.fmt(out)?;
        self.incarnations.iter().try_for_each(|(member, one)| write!(out, " {member}={one:x}"))
    }
}

impl TryFrom<String> for Lineage {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or(
            "cannot parse the cluster identity: expected a hexadecimal ID, followed by MEMBER=ID \
             pairs",
        )
    }
}

impl From<Lineage> for String {
    fn from(lineage: Lineage) -> Self {
        lineage.to_string()
    }
}

fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_reads_back() {
        for text in ["blank", "unnamed 1=a", "beef 1=a 2f=b"] {
            assert_eq!(Lineage::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "named", "blank 1", "blank 1=x"] {
            assert_eq!(Lineage::parse(text), None, "{text}");
        }
    }
}
