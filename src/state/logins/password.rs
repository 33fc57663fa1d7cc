//! Hashes and verifies passwords with bcrypt on tokio's blocking threads, a few at a time.
//!
//! bcrypt is slow by design and its callers are not authenticated yet. So there are fewer workers
//! than CPUs, and a request waits for one until its deadline. Client addresses take turns, so that
//! password guessing neither blocks nor delays others.

use std::net::IpAddr;
use std::sync::Arc;
use std::thread::available_parallelism;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use etcd_base::tasks::FairQueue;

/// The range of the bcrypt cost; each step doubles the work.
pub(crate) const MIN_COST: u32 = 4;
pub(crate) const MAX_COST: u32 = 31;
/// bcrypt uses at most 72 bytes; Go's bcrypt also refuses longer passwords.
pub const MAX_PASSWORD_BYTES: usize = 72;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("too many passwords are being checked")]
    Busy,
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
    /// Hashing failed: there was no randomness for the salt, or the runtime is shutting down.
    #[error("the password could not be hashed")]
    Failed,
}

#[derive(Debug)]
pub struct Passwords {
    cost: u32,
    /// The bcrypt queue for verifying passwords at login.
    checks: Arc<Queue>,
    /// The queue for authorised password changes, which must not wait behind unauthenticated
    /// logins.
    hashes: Arc<Queue>,
}

impl Passwords {
    /// Creates a password hasher; `cost` is clamped to the range that bcrypt allows.
    pub fn new(cost: u32) -> Arc<Self> {
        // Keep one CPU free of bcrypt work, for authenticated clients.
        let workers =
            available_parallelism().map_or(1, |count| count.get().saturating_sub(1)).max(1);
        let cost = cost.clamp(MIN_COST, MAX_COST);
        Arc::new(Self { cost, checks: Queue::new(workers), hashes: Queue::new(1) })
    }

    /// Hashes a password for a client at `from`. The result is base64, as Raft entries carry it.
    pub async fn hash(
        &self,
        from: Option<IpAddr>,
        password: String,
    ) -> Result<String, PasswordError> {
        let password = Zeroizing::new(password);
        if password.len() > MAX_PASSWORD_BYTES {
            return Err(PasswordError::TooLong);
        }
        let cost = self.cost;
        let hashed = run(&self.hashes, from, move || {
            let hashed = bcrypt::hash(password.as_bytes(), cost);
            hashed.map_err(|_| PasswordError::Failed)
        });
        Ok(STANDARD.encode(hashed.await?))
    }

    /// Verifies a password from a client at `from`. For an unknown user `hashed` is `None`, and the
    /// check takes just as long.
    pub async fn verify(
        &self,
        from: Option<IpAddr>,
        password: String,
        hashed: Option<bytes::Bytes>,
    ) -> Result<bool, PasswordError> {
        let password = Zeroizing::new(password);
        let cost = self.cost;
        let checked = run(&self.checks, from, move || {
            let Some(hashed) = hashed else {
                let _ = bcrypt::hash(password.as_bytes(), cost);
                return Ok(false);
            };
            let hashed = std::str::from_utf8(&hashed).unwrap_or_default();
            // A malformed hash matches no password.
            Ok(bcrypt::verify(password.as_bytes(), hashed).unwrap_or(false))
        });
        checked.await
    }
}

/// The clients of a bcrypt queue are addresses; all without one count as one.
type Queue = FairQueue<Option<IpAddr>>;

/// Waits for a worker, then runs `work` on a blocking thread.
async fn run<T: Send + 'static>(
    queue: &Arc<Queue>,
    from: Option<IpAddr>,
    work: impl FnOnce() -> Result<T, PasswordError> + Send + 'static,
) -> Result<T, PasswordError> {
    let permit = queue.acquire(from).await.ok_or(PasswordError::Busy)?;
    // The permit moves into the closure, because the work continues if the client disconnects.
    let done = spawn_blocking(move || {
        let _held = permit;
        work()
    });
    done.await.map_err(|_| PasswordError::Failed)?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([10, 0, 0, last]))
    }

    #[tokio::test]
    async fn only_the_hashed_password_verifies() {
        let passwords = Passwords::new(4);
        let text = passwords.hash(None, "hunter2".to_owned()).await.unwrap();
        let hashed = bytes::Bytes::from(STANDARD.decode(text).unwrap());
        assert!(hashed.starts_with(b"$2"));
        for (password, of, right) in [
            ("hunter2", Some(hashed.clone()), true),
            ("hunter3", Some(hashed.clone()), false),
            ("", Some(hashed), false),
            ("hunter2", None, false),
            ("", Some(bytes::Bytes::new()), false),
        ] {
            let checked = passwords.verify(None, password.to_owned(), of).await;
            assert_eq!(checked, Ok(right), "{password:?}");
        }
        let long = passwords.hash(None, "x".repeat(73)).await;
        assert_eq!(long, Err(PasswordError::TooLong));
    }

    #[tokio::test]
    async fn an_address_that_floods_logins_is_refused_and_others_are_served() {
        let passwords = Passwords::new(4);
        let guesser = address(1);
        let other = address(2);
        let guesses: Vec<_> = std::iter::from_fn(|| passwords.checks.slot(guesser)).collect();
        let check = |from| passwords.verify(from, "a".to_owned(), None);
        assert_eq!(check(guesser).await, Err(PasswordError::Busy));
        assert_eq!(check(other).await, Ok(false));
        assert!(passwords.hash(guesser, "a".to_owned()).await.is_ok(), "that is for root alone");
        drop(guesses);
        assert_eq!(check(guesser).await, Ok(false));
    }
}
