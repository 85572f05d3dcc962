//! Tenure's own tokens, which a client gets for its password unless the members are configured for
//! JWTs ([`super::jwt`]).
//!
//! A token names its user, and is signed with a secret in the replicated state. Every member
//! therefore accepts the token without having to remember it, and clients need not log in again
//! after a restart or a change of leader. As in etcd, a token expires when it has not been used for
//! some time. Each member decides this from the uses that it has seen itself. A member that has not
//! seen a token before accepts it only if it was issued within that time.
//!
//! ```text
//! token    = base64(contents) "." base64(HMAC-SHA256(secret password-hash, contents))
//! contents = CHANGES "." CREDENTIAL "." TERM "." CLUSTER_US "." UNIX_US "." NAME
//! ```
//!
//! The numbers are hexadecimal.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use tenure_kv::ReadPoint;
use tenure_store::{Caller, Proof, Users};
use tokio::time::Instant;

use super::cache::TokenCache;

/// The contents of a token, without its signature.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Token {
    /// The number of changes to users and roles at the time when the token was issued. A member
    /// that has applied fewer changes can tell that its users are out of date.
    pub(crate) changes: u64,
    /// A number that identifies the user's password at the time when the token was issued. A new
    /// password gets a new number, which invalidates the token.
    pub(crate) credential: u64,
    /// The time at which the token was issued.
    pub(crate) issued: Timestamp,
    /// The user's name.
    pub(crate) name: String,
}

/// A point in time by both cluster time and the wall clock, with the Raft term at that point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Timestamp {
    term: u64,
    /// The time on the cluster's replicated clock, in microseconds. That clock runs only while
    /// there is a leader.
    cluster_us: u64,
    /// The member's wall-clock time, in microseconds since the Unix epoch.
    unix_us: u64,
}

impl Timestamp {
    /// Returns the time of a linearizable read that has just completed. `unix_time` is the current
    /// wall-clock time.
    pub(crate) fn at(read: &ReadPoint, unix_time: Duration) -> Timestamp {
        Timestamp {
            term: read.raft_term,
            cluster_us: read.time.0,
            unix_us: unix_time.as_micros() as u64,
        }
    }

    /// Returns the time that has passed between `self` and `now`.
    ///
    /// Within one Raft term, this is measured by the cluster's replicated clock, which needs no
    /// synchronization between machines. But that clock stops while there is no leader, and a
    /// restart of all members sets it back to the last entry. So across terms the wall clock is
    /// consulted too, and the longer time counts. A member with a wrong wall clock may then reject
    /// tokens from earlier terms early, but never a token of the current term.
    pub(crate) fn age(self, now: Timestamp) -> Duration {
        let by_cluster_us = now.cluster_us.saturating_sub(self.cluster_us);
        let by_wall_us = if now.term == self.term { 0 } else { now.unix_us.abs_diff(self.unix_us) };
        Duration::from_micros(by_cluster_us.max(by_wall_us))
    }
}

impl Token {
    fn contents(&self) -> String {
        let Token { changes, credential, issued: Timestamp { term, cluster_us, unix_us }, name } =
            self;
        format!("{changes:x}.{credential:x}.{term:x}.{cluster_us:x}.{unix_us:x}.{name}")
    }

    /// Signs the token with `secret`, and returns the text that is given to the client.
    pub(crate) fn sign(&self, secret: &[u8]) -> String {
        let contents = self.contents();
        let signature = hmac::sign(&key(secret), contents.as_bytes());
        format!("{}.{}", URL_SAFE_NO_PAD.encode(contents), URL_SAFE_NO_PAD.encode(signature))
    }

    /// Parses a token without verifying it. Its contents must not be trusted until [`is_signed`]
    /// has confirmed the signature.
    pub(crate) fn parse(text: &str) -> Option<Token> {
        let contents = URL_SAFE_NO_PAD.decode(text.split_once('.')?.0).ok()?;
        let contents = String::from_utf8(contents).ok()?;
        let mut parts = contents.splitn(6, '.');
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        let changes = number()?;
        let credential = number()?;
        let issued = Timestamp { term: number()?, cluster_us: number()?, unix_us: number()? };
        Some(Token { changes, credential, issued, name: parts.next()?.to_owned() })
    }

    /// Returns the caller on whose behalf requests with this token are made.
    pub(crate) fn caller(self) -> Caller {
        Caller::User { name: self.name, proof: Proof::Credential(self.credential) }
    }
}

/// Returns the key that signs the tokens of user `name`: the cluster's secret followed by the
/// user's password hash. The key is empty if either is missing.
///
/// The hash ties a token to its password. The password's serial number in the token (`credential`)
/// would not suffice, because `--force-new-cluster` may roll back the counter that the number comes
/// from.
pub(crate) fn secret_of(users: &Users, name: &str) -> Vec<u8> {
    if users.secret().is_empty() {
        return Vec::new();
    }
    let password = users.user(name).and_then(|user| user.password.as_deref());
    password.map(|password| [users.secret(), password].concat()).unwrap_or_default()
}

/// Whether the token `text` was signed with `secret`. Always false for an empty secret.
pub(crate) fn is_signed(text: &str, secret: &[u8]) -> bool {
    let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).ok();
    let parts = text
        .split_once('.')
        .and_then(|(contents, signature)| Some((decode(contents)?, decode(signature)?)));
    !secret.is_empty()
        && parts.is_some_and(|(contents, signature)| {
            hmac::verify(&key(secret), &contents, &signature).is_ok()
        })
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

/// The tokens that this member has accepted, each with the time of its last use.
pub(crate) struct AcceptedTokens {
    /// The time after which an unused token expires.
    idle_time: Duration,
    by_text: Mutex<TokenCache<Accepted>>,
}

struct Accepted {
    caller: Caller,
    /// The cluster's token-signing secret at the time when the token was accepted. Disabling and
    /// re-enabling authentication changes the secret.
    secret: Bytes,
    used_at: Instant,
}

impl AcceptedTokens {
    pub(crate) fn new(idle_time: Duration) -> AcceptedTokens {
        AcceptedTokens { idle_time, by_text: Mutex::new(TokenCache::new(idle_time)) }
    }

    pub(crate) fn idle_time(&self) -> Duration {
        self.idle_time
    }

    /// Returns the caller of a previously accepted token, and records this use. Returns `None` if
    /// the token is unknown, has been idle for too long, or was accepted under a different secret.
    pub(crate) fn recall(&self, text: &str, secret: &Bytes) -> Option<Caller> {
        let mut by_text = self.by_text.lock().unwrap_or_else(PoisonError::into_inner);
        let accepted = by_text.get(text)?;
        if accepted.secret != secret || accepted.used_at.elapsed() > self.idle_time {
            return None;
        }
        accepted.used_at = Instant::now();
        Some(accepted.caller.clone())
    }

    pub(crate) fn accept(&self, text: &str, secret: &Bytes, caller: &Caller) {
        let accepted =
            Accepted { caller: caller.clone(), secret: secret.clone(), used_at: Instant::now() };
        self.by_text.lock().unwrap_or_else(PoisonError::into_inner).insert(text, accepted);
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::checkpoint::{Imported, import};
    use tenure_store::{CallerCommand, Command, UserCommand};

    use super::*;

    fn token() -> Token {
        Token {
            changes: 7,
            credential: 5,
            issued: issued(2, 100, 5_000),
            name: "ann.of.green".into(),
        }
    }

    fn issued(term: u64, cluster_s: u64, unix_s: u64) -> Timestamp {
        Timestamp { term, cluster_us: cluster_s * 1_000_000, unix_us: unix_s * 1_000_000 }
    }

    #[test]
    fn a_token_ages_while_the_clusters_clock_stops_or_goes_back() {
        let age_s = |now| issued(2, 100, 5_000).age(now).as_secs();
        assert_eq!(age_s(issued(2, 103, 9_000)), 3, "within a term, wall clocks may differ");
        assert_eq!(age_s(issued(3, 20, 5_060)), 60, "all members were restarted");
        assert_eq!(age_s(issued(3, 20, 1_000)), 4_000, "and the wall clock was set back");
        assert_eq!(age_s(issued(3, 170, 5_010)), 70);
    }

    #[test]
    fn a_token_names_its_user_and_is_invalid_if_altered() {
        let text = token().sign(b"secret");
        assert_eq!(Token::parse(&text), Some(token()));
        assert!(is_signed(&text, b"secret") && !is_signed(&text, b"another"));
        assert!(!is_signed(&token().sign(b""), b""), "there is no secret before users are enabled");
        let forged = Token { name: "root".into(), ..token() }.sign(b"guess");
        let (contents, _) = forged.split_once('.').expect("two parts");
        let (_, signature) = text.split_once('.').expect("two parts");
        assert!(!is_signed(&format!("{contents}.{signature}"), b"secret"));
        for odd in ["", ".", "a.b", "a.b.c", &text[..text.len() - 1], &text[1..]] {
            assert!(!is_signed(odd, b"secret"), "{odd:?}");
        }
        for odd in ["", ".", "YQ.YQ", "no token"] {
            assert_eq!(Token::parse(odd), None);
        }
    }

    #[test]
    fn a_token_is_tied_to_its_password_even_if_the_credential_repeats() {
        let secret_with = |password: &'static str| {
            let users = [("ann".to_owned(), (Some(password.into()), Vec::new()))].into();
            let imported = Imported { users, is_auth_enabled: true, ..Imported::default() };
            let mut store = import(1, -1, [], imported).expect("a store");
            assert!(secret_of(store.users(), "ann").is_empty());
            let command =
                Box::new(Command::Users(UserCommand::SetSecret { secret: vec![7; 32].into() }));
            store
                .apply(2, &Command::AsUser(CallerCommand { caller: Caller::Member, command }))
                .result
                .expect("it is set");
            secret_of(store.users(), "ann")
        };
        let text = token().sign(&secret_with("lost"));
        assert!(is_signed(&text, &secret_with("lost")) && !is_signed(&text, &secret_with("new")));
    }

    #[test]
    fn cached_token_expires_when_idle_or_when_the_secret_changes() {
        let secret: Bytes = "secret".into();
        let other: Bytes = "other".into();
        let caller = token().caller();
        let tokens = AcceptedTokens::new(Duration::from_mins(1));
        assert_eq!(tokens.recall("text", &secret), None);
        tokens.accept("text", &secret, &caller);
        assert_eq!(tokens.recall("text", &secret), Some(caller.clone()));
        assert_eq!(tokens.recall("text", &other), None);
        let impatient = AcceptedTokens::new(Duration::ZERO);
        impatient.accept("text", &secret, &caller);
        let accepted = Instant::now();
        while accepted.elapsed() == Duration::ZERO {}
        assert_eq!(impatient.recall("text", &secret), None);
    }
}
