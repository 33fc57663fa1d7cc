//! Simple auth tokens: random letters, a dot, and the index of the Raft entry that issued them.
//!
//! Every member learns a token when it applies that entry, and forgets it when it has not been used
//! there for the TTL. Tokens exist only in memory, so clients log in again after a restart.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The most tokens kept, at a few hundred bytes each. Beyond it the user with the most tokens loses
/// one, so many clients may share a user without evicting the tokens of others.
const MAX_TOKENS: usize = 65_536;
/// The length of a token's random prefix.
const LETTERS: usize = 16;

/// The simple tokens that are valid on this member.
#[derive(Debug)]
pub struct SimpleTokens {
    ttl: Duration,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    tokens: HashMap<String, Token>,
    users: HashMap<Arc<str>, usize>,
    /// When expired tokens were last removed.
    last_sweep: Option<Instant>,
}

struct Token {
    user: Arc<str>,
    until: Instant,
}

impl std::fmt::Debug for Inner {
    /// Prints only the count, because a token is as good as a password.
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("Inner").field("tokens", &self.tokens.len()).finish_non_exhaustive()
    }
}

impl SimpleTokens {
    /// Tokens expire `ttl` after their last use.
    pub fn new(ttl: Duration) -> Self {
        Self { ttl, inner: Mutex::default() }
    }

    pub fn issue(&self, user: &str, token: String) {
        let now = Instant::now();
        let mut inner = self.inner.lock();
        let inner = &mut *inner;
        if inner.last_sweep.is_none_or(|then| now - then >= Duration::from_secs(1)) {
            inner.last_sweep = Some(now);
            inner.retain(|token| token.until > now);
        }
        let user: Arc<str> = match inner.users.get_key_value(user) {
            Some((known, _)) => Arc::clone(known),
            None => user.into(),
        };
        if inner.tokens.len() >= MAX_TOKENS {
            inner.evict_one();
        }
        *inner.users.entry(Arc::clone(&user)).or_default() += 1;
        let until = now + self.ttl;
        if let Some(before) = inner.tokens.insert(token, Token { user, until }) {
            inner.discount(&before.user);
        }
    }

    /// Returns the user of a valid token and restarts its TTL.
    pub fn user_of(&self, token: &str) -> Option<Arc<str>> {
        let now = Instant::now();
        let mut inner = self.inner.lock();
        let found = inner.tokens.get_mut(token).filter(|found| found.until > now)?;
        found.until = now + self.ttl;
        Some(Arc::clone(&found.user))
    }

    pub fn end_of(&self, user: &str) {
        let mut inner = self.inner.lock();
        if inner.users.contains_key(user) {
            inner.retain(|token| token.user.as_ref() != user);
        }
    }

    pub fn end_all(&self) {
        *self.inner.lock() = Inner::default();
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.inner.lock().tokens.len()
    }
}

impl Inner {
    fn retain(&mut self, keep: impl Fn(&Token) -> bool) {
        let users = &mut self.users;
        self.tokens.retain(|_, token| {
            let kept = keep(token);
            if !kept {
                discount(users, &token.user);
            }
            kept
        });
    }

    /// Evicts the least recently used token of the user who has the most.
    fn evict_one(&mut self) {
        let Some((user, _)) = self.users.iter().max_by_key(|(_, count)| **count) else { return };
        let own = self.tokens.iter().filter(|(_, token)| token.user == *user);
        let Some((oldest, _)) = own.min_by_key(|(_, token)| token.until) else { return };
        let oldest = oldest.clone();
        if let Some(ended) = self.tokens.remove(&oldest) {
            self.discount(&ended.user);
        }
    }

    fn discount(&mut self, user: &Arc<str>) {
        discount(&mut self.users, user);
    }
}

fn discount(users: &mut HashMap<Arc<str>, usize>, user: &Arc<str>) {
    if let Some(count) = users.get_mut(user) {
        *count -= 1;
        if *count == 0 {
            users.remove(user);
        }
    }
}

/// Generates a token's random prefix; `None` if the system has no randomness.
pub fn prefix() -> Option<String> {
    const ALPHABET: &[u8; 52] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let mut random = [0; 2 * LETTERS];
    getrandom::fill(&mut random).ok()?;
    let (pairs, _) = random.as_chunks::<2>();
    // The modulo bias in picking a token's letters is under 0.1 %, too small to help an attacker.
    let letter = |pair: &[u8; 2]| {
        ALPHABET.get(usize::from(u16::from_le_bytes(*pair)) % ALPHABET.len()).copied()
    };
    pairs.iter().map(letter).map(|letter| letter.map(char::from)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn until(tokens: &SimpleTokens, token: &str) -> Instant {
        tokens.inner.lock().tokens[token].until
    }

    #[test]
    fn a_token_is_valid_until_it_idles_out_or_is_revoked() {
        let tokens = SimpleTokens::new(Duration::from_secs(300));
        tokens.issue("alice", "a.1".to_owned());
        tokens.issue("alice", "b.2".to_owned());
        tokens.issue("bob", "c.3".to_owned());
        assert_eq!(tokens.user_of("a.1").as_deref(), Some("alice"));
        assert_eq!(tokens.user_of("a.2"), None);
        let before = until(&tokens, "b.2");
        assert!(tokens.user_of("b.2").is_some() && until(&tokens, "b.2") > before);
        tokens.end_of("alice");
        assert_eq!((tokens.user_of("a.1"), tokens.len()), (None, 1));
        assert_eq!(tokens.user_of("c.3").as_deref(), Some("bob"));
        tokens.end_all();
        assert_eq!((tokens.user_of("c.3"), tokens.len()), (None, 0));
        let short = SimpleTokens::new(Duration::ZERO);
        short.issue("alice", "a.1".to_owned());
        assert_eq!(short.user_of("a.1"), None, "its time is over at once");
    }

    #[test]
    fn eviction_takes_the_oldest_token_of_the_largest_user() {
        let tokens = SimpleTokens::new(Duration::from_secs(300));
        tokens.issue("bob", "b.0".to_owned());
        for number in 1..MAX_TOKENS {
            tokens.issue("alice", format!("a.{number}"));
        }
        assert_eq!(tokens.len(), MAX_TOKENS);
        assert!(tokens.user_of("a.1").is_some());
        tokens.issue("carol", "c.0".to_owned());
        assert_eq!(tokens.len(), MAX_TOKENS);
        // Token "a.1" was just used, so "a.2" was the least recently used one and was evicted.
        assert!(tokens.user_of("a.1").is_some() && tokens.user_of("a.2").is_none());
        assert!(tokens.user_of("b.0").is_some() && tokens.user_of("c.0").is_some());
    }

    #[test]
    fn token_prefixes_are_random_letters() {
        let one = prefix().unwrap();
        let other = prefix().unwrap();
        assert!(one.len() == LETTERS && one.bytes().all(|byte| byte.is_ascii_alphabetic()));
        assert_ne!(one, other);
    }
}
