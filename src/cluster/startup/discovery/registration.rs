//! The discovery protocol common to v2 and v3: register, check for conflicts, wait for all members.

use std::time::Duration;

use super::DiscoveryError;
use super::loopback::check_reachable;
use etcd_base::tasks::Backoff;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_config::{Config, initial_members};

const FIRST_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(256);

/// A discovery service at which members register.
pub(super) trait RegistryBackend {
    /// The registered members, and the index or revision at which they were read.
    async fn registered(&self) -> Result<(Registered, i64), DiscoveryError>;
    async fn register(&self, own: &LocalMember) -> Result<(), DiscoveryError>;
    /// Deletes this member's registration, without retrying. It compares the value, so that a
    /// delayed request cannot delete what the next start registers under the same ID.
    async fn withdraw(&self, own: &LocalMember);
    /// Waits until the registrations change after `index`, or the service ends the wait.
    async fn change_after(&self, index: i64);
    /// The shell command with which an operator deletes a registration.
    fn removal_command(&self, id: &str) -> String;
}

pub(super) struct LocalMember {
    /// The member ID, derived from the peer URLs and the discovery token.
    pub(super) id: String,
    /// The member's `name=url` pairs, as in `--initial-cluster`.
    pub(super) value: String,
    name: String,
    pub(super) urls: Vec<Url>,
}

impl LocalMember {
    pub(super) fn of(config: &Config, token: &str) -> Self {
        let urls = config.member.initial_advertise_peer_urls.clone();
        let texts: Vec<String> = urls.iter().map(ToString::to_string).collect();
        let name = config.member.name.clone();
        let pairs: Vec<String> = texts.iter().map(|url| format!("{name}={url}")).collect();
        let id = MemberId::derive(&texts, token, None).to_string();
        Self { id, value: pairs.join(","), name, urls }
    }
}

pub(super) struct InitialCluster {
    /// The members, in the format of `--initial-cluster`.
    pub(super) members: String,
    /// Whether this member registered for discovery only now, so it has probably never served.
    pub(super) is_new: bool,
}

/// Registers this member and waits for the others. A refused member withdraws its registration, so
/// that it blocks neither the others nor its own next start.
pub(super) async fn join(
    backend: &impl RegistryBackend,
    own: &LocalMember,
) -> Result<InitialCluster, DiscoveryError> {
    let (registered, _) = backend.registered().await?;
    let is_new = !registered.contains_local(own, backend)?;
    if is_new {
        check_reachable(own, &registered.members, backend).await?;
        backend.register(own).await?;
    }
    loop {
        let (registered, index) = backend.registered().await?;
        match registered.contains_local(own, backend) {
            Ok(true) => {}
            Ok(false) => return Err(DiscoveryError::Removed(own.id.clone())),
            Err(refused) => {
                if registered.members.iter().any(|other| other.is(own)) {
                    backend.withdraw(own).await;
                }
                return Err(refused);
            }
        }
        if let Some(members) = registered.complete() {
            return Ok(InitialCluster { members, is_new });
        }
        backend.change_after(index).await;
    }
}

/// Waits until all members have registered, without registering this server.
pub(super) async fn list_members(backend: &impl RegistryBackend) -> Result<String, DiscoveryError> {
    loop {
        let (registered, index) = backend.registered().await?;
        if let Some(members) = registered.complete() {
            return Ok(members);
        }
        backend.change_after(index).await;
    }
}

/// A member that is registered at the discovery service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Registrant {
    pub(super) id: String,
    /// The member's `name=url` pairs, as in `--initial-cluster`.
    pub(super) value: String,
}

impl Registrant {
    fn is(&self, own: &LocalMember) -> bool {
        self.id == own.id && self.value == own.value
    }

    pub(super) fn name(&self) -> &str {
        self.value.split('=').next().unwrap_or_default()
    }

    /// The peer URLs in this discovery registration; empty if it cannot be parsed.
    pub(super) fn urls(&self) -> Vec<Url> {
        let members = initial_members(&self.value).unwrap_or_default();
        members.into_iter().flat_map(|(_, urls)| urls).collect()
    }
}

/// The expected cluster size and the members in the order of their registration.
pub(super) struct Registered {
    pub(super) size: usize,
    pub(super) members: Vec<Registrant>,
}

impl Registered {
    /// Whether this member is registered. Fails if earlier registrations fill the cluster or have
    /// the same ID, name or URL: of two conflicting members, the later one is refused.
    fn contains_local(
        &self,
        own: &LocalMember,
        backend: &impl RegistryBackend,
    ) -> Result<bool, DiscoveryError> {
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
        if let Some(Registrant { id, value }) = other {
            let value = value.clone();
            let removal = backend.removal_command(id);
            return Err(DiscoveryError::DuplicateId { value, removal });
        }
        for other in before {
            let value = other.value.clone();
            let removal = backend.removal_command(&other.id);
            if other.name() == own.name {
                return Err(DiscoveryError::DuplicateName { value, removal });
            }
            if other.urls().iter().any(|url| own.urls.contains(url)) {
                return Err(DiscoveryError::DuplicateUrl { value, removal });
            }
        }
        Ok(at.is_some())
    }

    fn first(&self) -> impl Iterator<Item = &Registrant> {
        self.members.iter().take(self.size)
    }

    /// The `--initial-cluster` value, once all members have registered.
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
        let mut names: Vec<&str> = self.first().map(Registrant::name).collect();
        names.sort_unstable();
        let twice = names.windows(2).find(|pair| pair.first() == pair.last());
        if let Some(name) = twice.and_then(|pair| pair.first()) {
            // The member that registered later withdraws when it sees the duplicate name.
            tracing::warn!(
                name,
                "two members have the same name; waiting until one of them is unregistered"
            );
            return None;
        }
        tracing::info!("found all needed peers from discovery server");
        Some(members.join(","))
    }
}

/// Parses the cluster size. `command`, which sets it, is quoted in the error.
pub(super) fn size(text: &str, command: &str) -> Result<usize, DiscoveryError> {
    let size = text.trim().parse().ok().filter(|size| *size > 0);
    size.ok_or_else(|| DiscoveryError::BadSize {
        text: text.to_owned(),
        command: command.to_owned(),
    })
}

/// Logs each failed discovery request, and pauses before the next.
pub(super) struct Retries(Backoff);

impl Retries {
    pub(super) fn new() -> Self {
        Self(Backoff::new(FIRST_PAUSE, MAX_PAUSE))
    }

    pub(super) async fn pause(&mut self, service: &str, error: &str) {
        let backoff = self.0.next_pause();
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

    /// A discovery backend of which only `removal_command` is used.
    struct UnusedBackend;

    impl RegistryBackend for UnusedBackend {
        async fn registered(&self) -> Result<(Registered, i64), DiscoveryError> {
            std::future::pending().await
        }
        async fn register(&self, _: &LocalMember) -> Result<(), DiscoveryError> {
            Ok(())
        }
        async fn withdraw(&self, _: &LocalMember) {}
        async fn change_after(&self, _: i64) {}
        fn removal_command(&self, id: &str) -> String {
            format!("remove {id}")
        }
    }

    fn own(name: &str) -> LocalMember {
        let urls = vec![Url::parse(&format!("http://{name}:1")).unwrap()];
        LocalMember {
            id: name.into(),
            value: format!("{name}=http://{name}:1"),
            name: name.into(),
            urls,
        }
    }

    fn registered(size: usize, members: &[(&str, &str)]) -> Registered {
        let other =
            |(id, value): &(&str, &str)| Registrant { id: (*id).into(), value: (*value).into() };
        Registered { size, members: members.iter().map(other).collect() }
    }

    #[test]
    fn the_first_to_register_are_the_members() {
        let c = own("c");
        let two = [("a", "a=http://a:1"), ("b", "b=http://b:1")];
        let full = registered(2, &two).contains_local(&c, &UnusedBackend);
        assert!(matches!(full, Err(DiscoveryError::Full { size: 2, .. })), "{full:?}");
        assert_eq!(registered(3, &two).contains_local(&c, &UnusedBackend), Ok(false));
        assert_eq!(registered(3, &two).complete(), None);
        let three = [two[0], ("c", "c=http://c:1"), two[1]];
        assert_eq!(registered(2, &three).contains_local(&c, &UnusedBackend), Ok(true));
        assert_eq!(registered(2, &three).complete().as_deref(), Some("a=http://a:1,c=http://c:1"));
    }

    #[test]
    fn the_later_one_of_two_alike_is_refused() {
        let c = own("c");
        for (id, value, expected) in [
            ("c", "x=http://c:1", "duplicate id"),
            ("x", "c=http://x:1", "duplicate name"),
            ("x", "x=http://c:1", "duplicate URL"),
        ] {
            for all in [&[(id, value)][..], &[(id, value), ("c", "c=http://c:1")]] {
                let refused =
                    registered(3, all).contains_local(&c, &UnusedBackend).unwrap_err().to_string();
                assert!(refused.contains(expected), "{refused}");
                assert!(refused.contains(&format!("remove {id}")), "{refused}");
            }
        }
        let later = [("c", "c=http://c:1"), ("x", "c=http://x:1")];
        assert_eq!(registered(2, &later).contains_local(&c, &UnusedBackend), Ok(true));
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
