//! What tells two histories apart whose cluster IDs, member IDs, terms and indexes are equal.
//!
//! A history is everything that follows from one founding, restore, import or forced new cluster.
//! Its first leader gives it a random ID. Each store has a random *incarnation* too, and members
//! remember each other's, so a member that comes back with another store is recognised.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::ids::MemberId;

/// The random ID of a history. Text form is unpadded lower-case hex.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
        Self::parse(&text).ok_or("expected a history and incarnations")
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

/// One of two members that meet.
#[derive(Clone, Copy, Debug)]
pub struct Party<'a> {
    pub member: MemberId,
    pub lineage: &'a Lineage,
    /// Whether its state says that it has served. This and the next field stand in for the
    /// incarnations that an earlier release did not keep.
    pub has_served: bool,
    /// Whether its state says that the other party has served.
    pub saw_other_serve: bool,
}

/// Why two members must not work together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// Either may be the right one; only an operator can say which.
    OtherHistory,
    /// This member had another store before, and lacks what it promised with that one.
    LostData(MemberId),
}

impl Party<'_> {
    /// The same for both parties, unless both have lost data.
    pub fn conflict_with(self, other: Self) -> Option<Conflict> {
        if self.lineage.history.differs_from(other.lineage.history) {
            return Some(Conflict::OtherHistory);
        }
        self.fault(other).or_else(|| other.fault(self))
    }

    /// What `witness` knows against this party.
    fn fault(self, witness: Self) -> Option<Conflict> {
        let own = self.lineage.history;
        let theirs = witness.lineage.history;
        let is_another_store = match witness.lineage.incarnations.get(&self.member) {
            Some(known) => Some(known) != self.lineage.incarnations.get(&self.member),
            None if own.id().is_some() => false,
            None if witness.saw_other_serve => !self.has_served,
            // It has served in a cluster, and the witness's cluster has never heard of it.
            None => self.has_served && theirs.id().is_some(),
        };
        // A store with data of its own, such as a restored one, has lost nothing.
        let has_lost = own == History::Blank || own.id().is_some() && own == theirs;
        let conflict =
            if has_lost { Conflict::LostData(self.member) } else { Conflict::OtherHistory };
        is_another_store.then_some(conflict)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OTHER: Option<Conflict> = Some(Conflict::OtherHistory);
    const LOST: Option<Conflict> = Some(Conflict::LostData(MemberId(1)));

    /// What one side of a conflict brings along.
    #[derive(Clone, Copy)]
    struct Knowledge<'a> {
        lineage: &'a str,
        /// The members that it has seen serve.
        served: &'a [u64],
    }

    fn knows<'a>(lineage: &'a str, served: &'a [u64]) -> Knowledge<'a> {
        Knowledge { lineage, served }
    }

    /// The conflict of members 1 and 2.
    fn conflict(first: Knowledge<'_>, second: Knowledge<'_>) -> Option<Conflict> {
        let lineages = [first.lineage, second.lineage].map(|text| Lineage::parse(text).unwrap());
        let party = |id: u64, lineage, served: &[u64]| Party {
            member: MemberId(id),
            lineage,
            has_served: served.contains(&id),
            saw_other_serve: served.contains(&(3 - id)),
        };
        let one = party(1, &lineages[0], first.served);
        let two = party(2, &lineages[1], second.served);
        assert_eq!(one.conflict_with(two), two.conflict_with(one));
        one.conflict_with(two)
    }

    #[test]
    fn a_lineage_reads_back() {
        for text in ["blank", "unnamed 1=a", "beef 1=a 2f=b"] {
            assert_eq!(Lineage::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "named", "blank 1", "blank 1=x"] {
            assert_eq!(Lineage::parse(text), None, "{text}");
        }
    }

    #[test]
    fn founders_latecomers_and_upgraded_members_work_together() {
        assert_eq!(conflict(knows("blank 1=a", &[]), knows("blank 2=b", &[])), None);
        assert_eq!(conflict(knows("blank 1=a", &[]), knows("7 2=b 3=c", &[2, 3])), None);
        assert_eq!(
            conflict(knows("unnamed 1=a", &[]), knows("7 2=b 3=c", &[2, 3])),
            None,
            "restored late"
        );
        assert_eq!(conflict(knows("unnamed 1=a", &[1, 2]), knows("7 2=b", &[1, 2])), None);
        assert_eq!(conflict(knows("7 1=a 2=b", &[]), knows("7 1=a 2=b", &[1, 2])), None);
    }

    #[test]
    fn a_member_with_a_new_store_has_lost_data() {
        assert_eq!(conflict(knows("blank 1=f", &[]), knows("7 1=a 2=b", &[])), LOST);
        assert_eq!(conflict(knows("7 1=f", &[]), knows("7 1=a 2=b", &[])), LOST);
        assert_eq!(conflict(knows("blank 1=f", &[]), knows("unnamed 2=b", &[1, 2])), LOST);
    }

    #[test]
    fn a_second_founding_or_a_restore_is_another_history() {
        assert_eq!(conflict(knows("8 1=f", &[1]), knows("7 1=a 2=b", &[1, 2])), OTHER);
        assert_eq!(conflict(knows("8 1=f", &[1]), knows("unnamed 2=b", &[1, 2])), OTHER);
        assert_eq!(conflict(knows("unnamed 1=f", &[]), knows("7 1=a 2=b", &[1, 2])), OTHER);
        assert_eq!(conflict(knows("unnamed 1=f", &[]), knows("unnamed 2=b", &[1, 2])), OTHER);
    }
}
