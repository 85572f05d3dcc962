//! etcd's simple auth tokens. A log entry creates each token on all members. A member keeps the
//! tokens in memory, and expires a token that has not been used on that member for some time. After
//! a restart or the switch to Tenure's protocol, clients must log in again.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tenure_raft::Index;
use tokio::sync::watch;
use tokio::time::Instant;

use super::lock;
use crate::translate::TokenEvent;

/// Maximum number of auth tokens that a member keeps. At the limit, the least recently used half is
/// evicted.
const MAX_TOKENS: usize = 100_000;
/// The number of random letters in an auth token, which has the form `LETTERS.INDEX`.
const PREFIX_LEN: usize = 16;

struct Token {
    index: Index,
    user: String,
    used_at: Instant,
}

pub(super) struct Tokens {
    ttl: Duration,
    by_prefix: Mutex<BTreeMap<String, Token>>,
    /// A signal that is sent whenever a token is created.
    logins: watch::Sender<()>,
}

/// Generates the random part of a new token. Returns `None` if the system's random source fails.
pub(super) fn random_prefix() -> Option<String> {
    let mut words = [0; 2 * PREFIX_LEN];
    getrandom::fill(&mut words).ok()?;
    let letters: Vec<char> = ('a'..='z').chain('A'..='Z').collect();
    Some(
        words
            .as_chunks()
            .0
            .iter()
            .map(|&word| letters[usize::from(u16::from_le_bytes(word)) % letters.len()])
            .collect(),
    )
}

impl Tokens {
    pub(super) fn new(ttl: Duration) -> Tokens {
        Tokens { ttl, by_prefix: Mutex::default(), logins: watch::Sender::new(()) }
    }

    /// Creates or revokes tokens for the applied entry at `index`.
    pub(super) fn apply(&self, index: Index, event: TokenEvent) {
        let mut tokens = lock(&self.by_prefix);
        match event {
            TokenEvent::Logout(user) => {
                tokens.retain(|_, token| user.as_ref().is_some_and(|user| *user != token.user));
            }
            TokenEvent::Login { user, prefix } => {
                if tokens.len() >= MAX_TOKENS {
                    let mut times: Vec<Instant> =
                        tokens.values().map(|token| token.used_at).collect();
                    let median = *times.select_nth_unstable(MAX_TOKENS / 2).1;
                    tokens.retain(|_, token| token.used_at > median);
                }
                // etcd puts the index of the previously applied entry into the token.
                let index = Index(index.0 - 1);
                tokens.insert(prefix, Token { index, user, used_at: Instant::now() });
                self.logins.send_replace(());
            }
        }
    }

    /// Waits until an auth token exists whose random part is `prefix`, and returns the whole token.
    pub(super) async fn wait_for(&self, prefix: &str) -> String {
        let mut logins = self.logins.subscribe();
        loop {
            if let Some(token) = lock(&self.by_prefix).get(prefix) {
                return format!("{prefix}.{}", token.index);
            }
            let _ = logins.changed().await;
        }
    }

    /// Returns the user of a valid token, and renews the token's TTL.
    ///
    /// The log index in the token is not checked: it is no secret, and etcd uses it only to wait
    /// until the token's entry is applied.
    pub(super) fn user_of(&self, text: &str) -> Option<String> {
        let (prefix, _) = text.split_once('.')?;
        let mut tokens = lock(&self.by_prefix);
        let token = tokens.get_mut(prefix).filter(|it| it.used_at.elapsed() <= self.ttl)?;
        token.used_at = Instant::now();
        Some(token.user.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_token_expires_on_logout_or_when_idle() {
        let tokens = Tokens::new(Duration::from_secs(10));
        for (index, user) in [(5, "ann"), (6, "bob"), (7, "eve")] {
            tokens.apply(
                Index(index),
                TokenEvent::Login { user: user.into(), prefix: user.to_uppercase() },
            );
        }
        assert_eq!(tokens.wait_for("ANN").await, "ANN.4");
        assert_eq!([tokens.user_of("ANN.5"), tokens.user_of("AN.5")], [Some("ann".into()), None]);
        tokens.apply(Index(8), TokenEvent::Logout(Some("ann".into())));
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(6)).await;
            assert!(tokens.user_of("ANN.5").is_none() && tokens.user_of("BOB.6").is_some());
        }
        assert_eq!(tokens.user_of("EVE.7"), None);
        tokens.apply(Index(9), TokenEvent::Logout(None));
        assert_eq!(tokens.user_of("BOB.6"), None);
    }
}
