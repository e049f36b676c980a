//! Checks the passwords of basic authentication, so that guessing them slows down nothing but other logins.
//!
//! A hash takes up to a second. The proxy computes one at a time, outside of the threads that serve requests. Files take
//! turns, and so do the queues of a file, among which its clients are divided by their source.

use std::{
    array,
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher, RandomState},
    net::IpAddr,
    sync::Arc,
};

use arc_swap::ArcSwap;
use node_os::blocking::spawn_blocking;
use protocol::http::passwords::{PasswordHash, read_file};
use ring::digest::{SHA256, digest};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{
    logic::{
        answers::{NO_PASSWORD, ProxyAnswer, TOO_MANY_LOGINS},
        hashes::{Credentials, verify},
    },
    traffic::Gauge,
};

/// How many queues a file has, and how many requests wait in each. A page may ask for all its parts at once.
const QUEUE_COUNT: usize = 64;
const WAITING_MAX: usize = 100;

/// How many logins a file remembers.
const LOGINS_MAX: usize = 4096;

/// Lets those who share it proceed one at a time, in the order of their arrival.
pub(crate) struct Turns(Arc<Semaphore>);

impl Default for Turns {
    /// Starts with a free turn.
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }
}

impl Turns {
    async fn wait(&self) -> OwnedSemaphorePermit {
        self.0.clone().acquire_owned().await.expect("the semaphore is never closed")
    }
}

#[derive(Default)]
struct LoginQueue {
    turns: Turns,
    waiting: Gauge,
}

/// A fast hash of credentials and their source. Without the source, others could test guesses against the remembered
/// logins at full speed.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Login(Vec<u8>);

impl Login {
    fn new(credentials: &Credentials, source: IpAddr) -> Self {
        let text =
            [format!("{source} {}:", credentials.user).as_bytes(), &credentials.password].concat();
        Self(digest(&SHA256, &text).as_ref().to_vec())
    }
}

/// The users of an htpasswd file.
pub(crate) struct PasswordFile {
    text: String,
    users: BTreeMap<String, PasswordHash>,
    /// The logins that were right, and need no further hash.
    accepted: ArcSwap<BTreeSet<Login>>,
    turns: Turns,
    queues: [LoginQueue; QUEUE_COUNT],
    /// Assigns sources to queues, in a way that no client can predict.
    hasher: RandomState,
}

impl PasswordFile {
    /// Reads a file, unless it is that of the previous table. An invalid or empty text lets no one in.
    pub(crate) fn new(text: &str, before: Option<&Arc<Self>>) -> Arc<Self> {
        if let Some(before) = before
            && before.text == text
        {
            return before.clone();
        }

        Arc::new(Self {
            text: text.to_owned(),
            users: read_file(text.as_bytes()).unwrap_or_default(),
            accepted: ArcSwap::default(),
            turns: Turns::default(),
            queues: array::from_fn(|_| LoginQueue::default()),
            hasher: RandomState::new(),
        })
    }

    /// Succeeds if the credentials are those of a user.
    pub(crate) async fn check(
        &self,
        credentials: &Credentials,
        source: IpAddr,
        proxy_turns: &Turns,
    ) -> Result<(), ProxyAnswer> {
        let login = Login::new(credentials, source);
        if self.accepted.load().contains(&login) {
            return Ok(());
        }

        let queue = &self.queues[self.hasher.hash_one(source) as usize % QUEUE_COUNT];
        let _waiting = queue.waiting.add();
        if queue.waiting.get() > WAITING_MAX {
            return Err(TOO_MANY_LOGINS);
        }

        let _queue_turn = queue.turns.wait().await;
        // A request with the same login may have been ahead in the queue.
        if self.accepted.load().contains(&login) {
            return Ok(());
        }

        let _file_turn = self.turns.wait().await;
        self.check_hash(credentials, proxy_turns.wait().await).await?;
        self.remember(login);
        Ok(())
    }

    async fn check_hash(
        &self,
        credentials: &Credentials,
        turn: OwnedSemaphorePermit,
    ) -> Result<(), ProxyAnswer> {
        let of_user = self.users.get(&credentials.user);
        // An unknown user takes as long as a known one, so that the time reveals no names.
        let hash = of_user.or(self.users.values().next()).ok_or(NO_PASSWORD)?.clone();
        let password = credentials.password.clone();

        let verification = spawn_blocking(move || {
            // The turn lasts as long as the work, even if the client has gone.
            let _turn = turn;
            verify(&password, &hash)
        });
        let is_right = verification.await.unwrap_or(false);
        if is_right && of_user.is_some() { Ok(()) } else { Err(NO_PASSWORD) }
    }

    /// Adds a login. The caller has the turn of the file, so no other thread writes.
    fn remember(&self, login: Login) {
        let mut accepted = BTreeSet::clone(&self.accepted.load());
        if accepted.len() >= LOGINS_MAX {
            accepted.clear();
        }

        accepted.insert(login);
        self.accepted.store(accepted.into());
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::FutureExt;

    use super::*;

    /// The user `ann` with the password `secret`.
    const FILE: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

    const OFFICE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
    const STRANGER: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 2));

    fn credentials(user: &str, password: &str) -> Credentials {
        Credentials { user: user.to_owned(), password: password.into() }
    }

    #[tokio::test]
    async fn password_of_another_user_is_refused() {
        let file = PasswordFile::new(FILE, None);

        let result = file.check(&credentials("bob", "secret"), OFFICE, &Turns::default()).await;

        assert_eq!(result, Err(NO_PASSWORD));
    }

    #[tokio::test]
    async fn flood_of_guesses_is_bounded_and_does_not_delay_a_known_user() {
        let file = PasswordFile::new(FILE, None);
        let proxy_turns = Turns::default();
        let right = credentials("ann", "secret");
        let wrong = credentials("ann", "guess");
        file.check(&right, OFFICE, &proxy_turns).await.unwrap();

        let _endless_check = proxy_turns.wait().await;
        let guess = |_| Box::pin(file.check(&wrong, STRANGER, &proxy_turns));
        let mut guesses = Vec::from_iter((0..WAITING_MAX).map(guess));
        assert!(guesses.iter_mut().all(|guess| guess.now_or_never().is_none()));

        assert_eq!(file.check(&right, STRANGER, &proxy_turns).await, Err(TOO_MANY_LOGINS));
        assert_eq!(file.check(&right, OFFICE, &proxy_turns).await, Ok(()));
    }
}
