//! The client URLs that the member list shows during a transition to the built-in CAs.
//!
//! A member that has been taken over publishes its plaintext URLs, and also serves TLS on them. Clients
//! such as Patroni replace their endpoints by the list, so one that has its new certificate must be
//! shown TLS. It would otherwise go back to plaintext, and be locked out when the transition ends.

use std::collections::BTreeSet;

use parking_lot::RwLock;

use etcd_base::types::url::Url;
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::Member;

/// Holds the IDs of the members that refuse the new certificates, and `None` outside a transition.
///
/// A member that has never responded is not among them. No URL of it works meanwhile, and a client
/// that once reads the list in plaintext stays in plaintext.
#[derive(Default)]
pub struct ListedUrls(RwLock<Option<BTreeSet<u64>>>);

impl ListedUrls {
    /// Shows TLS for all members.
    pub fn prefer_tls(&self) {
        *self.0.write() = Some(BTreeSet::new());
    }

    /// Shows the URLs that the members have published.
    pub fn show_as_published(&self) {
        *self.0.write() = None;
    }

    pub fn note(&self, member: u64, is_taken_over: bool) {
        if let Some(left) = self.0.write().as_mut() {
            if is_taken_over {
                left.remove(&member)
            } else {
                left.insert(member)
            };
        }
    }

    /// The members as this client is shown them.
    pub(crate) fn for_client(
        &self,
        client: Option<&Identity>,
        mut members: Vec<Member>,
    ) -> Vec<Member> {
        let has_new_certificate = client.is_some_and(|client| client.role.is_some());
        if has_new_certificate && let Some(left) = self.0.read().as_ref() {
            for member in members.iter_mut().filter(|member| !left.contains(&member.id)) {
                member.client_ur_ls = with_tls(&member.client_ur_ls);
            }
        }
        members
    }
}

/// The same addresses with TLS, sorted, and each once.
pub fn with_tls(urls: &[String]) -> Vec<String> {
    let secured = |url: &String| Some(Url::parse(url).ok()?.with_tls().to_string());
    BTreeSet::from_iter(urls.iter().filter_map(secured)).into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::certificate::CertificateRole;

    #[test]
    fn only_a_new_certificate_is_shown_tls_and_only_where_it_works() {
        let old = Identity::anonymous("@".into(), true);
        let new = Identity { role: Some(CertificateRole::Monitor), ..old.clone() };
        let published = "http://a:1,https://a:1 http://b:1";
        let listed = ListedUrls::default();
        let shown = |client| {
            let members = published.split(' ').zip(1..).map(|(urls, id)| Member {
                id,
                client_ur_ls: urls.split(',').map(str::to_owned).collect(),
                ..Member::default()
            });
            let members = listed.for_client(client, members.collect());
            Vec::from_iter(members.iter().map(|member| member.client_ur_ls.join(","))).join(" ")
        };
        assert_eq!(shown(Some(&new)), published);
        listed.prefer_tls();
        assert_eq!(shown(Some(&new)), "https://a:1 https://b:1");
        assert_eq!([shown(Some(&old)), shown(None)], [published; 2]);
        listed.note(2, false);
        assert_eq!(shown(Some(&new)), "https://a:1 http://b:1");
        listed.note(2, true);
        assert_eq!(shown(Some(&new)), "https://a:1 https://b:1");
        listed.show_as_published();
        listed.note(2, true);
        assert_eq!(shown(Some(&new)), published);
    }
}
