//! What is common to all places where members meet: who counts, who is missing, how long to pause.

use std::time::Duration;

use super::DiscoveryError;
use super::reach::unreachable;
use crate::config::{Config, initial_members};
use crate::types::ids::MemberId;
use crate::types::url::Url;

/// After so many failures the pauses grow no longer.
const MOST_DOUBLINGS: u32 = 8;

/// Where members register.
pub(super) trait Place {
    /// Who has registered, and the index of that state.
    async fn registered(&self) -> Result<(Registered, i64), DiscoveryError>;
    async fn register(&self, own: &Own) -> Result<(), DiscoveryError>;
    /// Removes a member; whether that succeeds is not waited for. The next start has the same id, so an entry with
    /// another value stays, however late the request arrives.
    async fn withdraw(&self, own: &Own);
    /// Waits until something has changed since an index, or the service has had enough.
    async fn change_after(&self, index: i64);
    /// The command that removes a member.
    fn removal(&self, id: &str) -> String;
}

/// This member as it registers.
pub(super) struct Own {
    /// Its id, which follows from its URLs and the token.
    pub(super) id: String,
    /// Its name with each of its peer URLs.
    pub(super) value: String,
    name: String,
    pub(super) urls: Vec<Url>,
}

impl Own {
    pub(super) fn of(config: &Config, token: &str) -> Self {
        let urls = config.member.initial_advertise_peer_urls.clone();
        let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
        let name = config.member.name.clone();
        let pairs: Vec<String> = texts.iter().map(|url| format!("{name}={url}")).collect();
        let id = MemberId::derive(&texts, token, None).to_string();
        Self { id, value: pairs.join(","), name, urls }
    }
}

/// The first members of a cluster.
pub(super) struct Met {
    /// As `initial-cluster` names them.
    pub(super) members: String,
    /// Whether this member has registered just now, and so can hardly have been one before.
    pub(super) is_new: bool,
}

/// Registers this member and waits for the others. A member that
/// is refused is not registered afterwards, so that it hinders neither the others nor its own next start.
pub(super) async fn meet(place: &impl Place, own: &Own) -> Result<Met, DiscoveryError> {
    let (registered, _) = place.registered().await?;
    let is_new = !registered.knows(own, place)?;
    if is_new {
        unreachable(own, &registered.members, place).await?;
        place.register(own).await?;
    }
    loop {
        let (registered, index) = place.registered().await?;
        match registered.knows(own, place) {
            Ok(true) => {}
            Ok(false) => return Err(DiscoveryError::Removed(own.id.clone())),
            Err(refused) => {
                if registered.members.iter().any(|other| other.is(own)) {
                    place.withdraw(own).await;
                }
                return Err(refused);
            }
        }
        if let Some(members) = registered.complete() {
            return Ok(Met { members, is_new });
        }
        place.change_after(index).await;
    }
}

/// Waits for the members without being one.
pub(super) async fn look(place: &impl Place) -> Result<String, DiscoveryError> {
    loop {
        let (registered, index) = place.registered().await?;
        if let Some(members) = registered.complete() {
            return Ok(members);
        }
        place.change_after(index).await;
    }
}

/// A member that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Other {
    pub(super) id: String,
    /// Its name with each of its peer URLs.
    pub(super) value: String,
}

impl Other {
    fn is(&self, own: &Own) -> bool {
        self.id == own.id && self.value == own.value
    }

    pub(super) fn name(&self) -> &str {
        self.value.split('=').next().unwrap_or_default()
    }

    /// Its peer URLs; none if the value is no list of such.
    pub(super) fn urls(&self) -> Vec<Url> {
        let members = initial_members(&self.value).unwrap_or_default();
        members.into_iter().flat_map(|(_, urls)| urls).collect()
    }
}

/// Who has registered, in that order.
pub(super) struct Registered {
    pub(super) size: usize,
    pub(super) members: Vec<Other>,
}

impl Registered {
    /// Whether this member has registered. Who came before it counts: the later one of two that cannot both be
    /// members is refused, before it registers if it can be.
    fn knows(&self, own: &Own, place: &impl Place) -> Result<bool, DiscoveryError> {
        let at = self.members.iter().position(|other| other.id == own.id);
        let before = self.members.get(..at.unwrap_or(self.members.len())).unwrap_or_default();
        if before.len() >= self.size {
            return Err(DiscoveryError::Full {
                size: self.size,
                members: self
                    .first()
                    .map(|other| other.value.as_str())
                    .collect::<Vec<_>>()
                    .join(","),
            });
        }
        let other = at.and_then(|at| self.members.get(at)).filter(|other| !other.is(own));
        if let Some(Other { id, value }) = other {
            let (value, removal) = (value.clone(), place.removal(id));
            return Err(DiscoveryError::DuplicateId { value, removal });
        }
        for other in before {
            let (value, removal) = (other.value.clone(), place.removal(&other.id));
            if other.name() == own.name {
                return Err(DiscoveryError::DuplicateName { value, removal });
            }
            if other.urls().iter().any(|url| own.urls.contains(url)) {
                return Err(DiscoveryError::DuplicateUrl { value, removal });
            }
        }
        Ok(at.is_some())
    }

    fn first(&self) -> impl Iterator<Item = &Other> {
        self.members.iter().take(self.size)
    }

    /// The list of members once all are there.
    fn complete(&self) -> Option<String> {
        let members: Vec<&str> = self.first().map(|other| other.value.as_str()).collect();
        if members.len() < self.size {
            tracing::info!(
                "found-peers" = members.len(),
                "needed-peers" = self.size - members.len(),
                "found peers from discovery server; waiting for more"
            );
            return None;
        }
        let mut names: Vec<&str> = self.first().map(Other::name).collect();
        names.sort_unstable();
        let twice = names.windows(2).find(|pair| pair.first() == pair.last());
        if let Some(name) = twice.and_then(|pair| pair.first()) {
            // The later one goes when it sees the other.
            tracing::warn!(name, "two members have one name; waiting until one of them has gone");
            return None;
        }
        tracing::info!("found all needed peers from discovery server");
        Some(members.join(","))
    }
}

/// How many members a text asks for; the command sets it.
pub(super) fn size(text: &str, command: &str) -> Result<usize, DiscoveryError> {
    let size = text.trim().parse().ok().filter(|size| *size > 0);
    size.ok_or_else(|| DiscoveryError::BadSize {
        text: text.to_owned(),
        command: command.to_owned(),
    })
}

/// Pauses after a failure, longer each time.
#[derive(Default)]
pub(super) struct Backoff(u32);

impl Backoff {
    pub(super) async fn pause(&mut self, service: &str, error: &str) {
        self.0 = (self.0 + 1).min(MOST_DOUBLINGS);
        let backoff = Duration::from_secs(1 << self.0);
        tracing::warn!(
            "discovery-url" = service,
            error,
            ?backoff,
            "failed to get from discovery server; retrying"
        );
        tokio::time::sleep(backoff).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One that only says how to remove a member.
    struct Nowhere;

    impl Place for Nowhere {
        async fn registered(&self) -> Result<(Registered, i64), DiscoveryError> {
            std::future::pending().await
        }
        async fn register(&self, _: &Own) -> Result<(), DiscoveryError> {
            Ok(())
        }
        async fn withdraw(&self, _: &Own) {}
        async fn change_after(&self, _: i64) {}
        fn removal(&self, id: &str) -> String {
            format!("remove {id}")
        }
    }

    fn own(name: &str) -> Own {
        let urls = vec![Url::parse(&format!("http://{name}:1")).unwrap()];
        Own { id: name.into(), value: format!("{name}=http://{name}:1"), name: name.into(), urls }
    }

    fn registered(size: usize, members: &[(&str, &str)]) -> Registered {
        let other = |(id, value): &(&str, &str)| Other { id: (*id).into(), value: (*value).into() };
        Registered { size, members: members.iter().map(other).collect() }
    }

    #[test]
    fn the_first_to_register_are_the_members() {
        let c = own("c");
        let two = [("a", "a=http://a:1"), ("b", "b=http://b:1")];
        let full = registered(2, &two).knows(&c, &Nowhere);
        assert!(matches!(full, Err(DiscoveryError::Full { size: 2, .. })), "{full:?}");
        assert_eq!(registered(3, &two).knows(&c, &Nowhere), Ok(false));
        assert_eq!(registered(3, &two).complete(), None);
        let three = [two[0], ("c", "c=http://c:1"), two[1]];
        assert_eq!(registered(2, &three).knows(&c, &Nowhere), Ok(true));
        assert_eq!(registered(2, &three).complete().as_deref(), Some("a=http://a:1,c=http://c:1"));
    }

    #[test]
    fn the_later_one_of_two_alike_is_refused() {
        let c = own("c");
        for (id, value, told) in [
            ("c", "x=http://c:1", "duplicate id"),
            ("x", "c=http://x:1", "duplicate name"),
            ("x", "x=http://c:1", "duplicate URL"),
        ] {
            for all in [&[(id, value)][..], &[(id, value), ("c", "c=http://c:1")]] {
                let refused = registered(3, all).knows(&c, &Nowhere).unwrap_err().to_string();
                assert!(refused.contains(told), "{refused}");
                assert!(refused.contains(&format!("remove {id}")), "{refused}");
            }
        }
        let later = [("c", "c=http://c:1"), ("x", "c=http://x:1")];
        assert_eq!(registered(2, &later).knows(&c, &Nowhere), Ok(true));
        assert_eq!(registered(2, &later).complete(), None);
    }

    #[test]
    fn a_cluster_has_members() {
        assert_eq!(size(" 3\n", ""), Ok(3));
        for bad in ["0", "-1", "x", ""] {
            let refused = size(bad, "set it").unwrap_err().to_string();
            assert!(refused.contains("size key is bad") && refused.contains("set it"), "{refused}");
        }
    }
}
