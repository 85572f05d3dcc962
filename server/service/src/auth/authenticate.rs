//! Decides which user a token identifies, for every kind of token.
//!
//! The decision is first attempted with this member's users, which may be stale. If that is
//! inconclusive, it is repeated with the users from a linearizable read. Authorization happens
//! later, against the state that the request reads or when its entry is applied.

use std::time::Duration;

use tenure_store::{Caller, Proof, Users};

use super::jwt::Claims;
use super::tokens::{Timestamp, Token, is_signed, secret_of};

/// A token that a client has presented, with the results of the checks that can be made without
/// looking at the store's users and roles.
pub(crate) enum Presented<'a> {
    /// A token in Tenure's own format, signed with the secret in the replicated state. `recalled`
    /// is the caller that the token identifies, if this member has accepted the token before and it
    /// has not expired.
    Own { text: &'a str, recalled: Option<Caller> },
    /// A JWT, signed with a key that the members are configured with. The claims are `None` unless
    /// the signature is correct and the token is currently valid.
    Jwt(Option<Claims>),
    /// A token that was issued through etcd's log during a migration. The user name is `None` if no
    /// applied entry has issued this token.
    Predecessor(Option<String>),
}

/// The result of checking a token.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Identified {
    /// The token is accepted, and identifies this caller; `None` if authentication is disabled.
    Caller(Option<Caller>),
    /// The token identifies no user, so the request is rejected.
    Invalid,
    /// The result depends on changes that this member may not have applied yet. Check again after a
    /// linearizable read.
    NeedsFreshState,
}

/// Determines the caller that `token` identifies among `users`.
///
/// If `users` come from a linearizable read, `read_at` is the time of that read, and the result is
/// never `NeedsFreshState`. `idle_time` is the time after which an unused token expires.
pub(crate) fn authenticate(
    token: Presented<'_>,
    users: &Users,
    read_at: Option<Timestamp>,
    idle_time: Duration,
) -> Identified {
    if !users.is_enabled() {
        let may_be_newer = match token {
            Presented::Own { text, .. } => {
                Token::parse(text).is_some_and(|token| token.changes > users.changes())
            }
            Presented::Jwt(claims) => {
                claims.is_some_and(|claims| claims.revision >= users.revision())
            }
            Presented::Predecessor(_) => true,
        };
        return if may_be_newer && read_at.is_none() {
            Identified::NeedsFreshState
        } else {
            Identified::Caller(None)
        };
    }
    let caller = match (token, read_at) {
        (Presented::Own { recalled: Some(caller), .. }, _) => Some(caller),
        (Presented::Jwt(Some(Claims { name, revision, .. })), _) => {
            Some(Caller::User { name, proof: Proof::AuthRevision(revision) })
        }
        (Presented::Own { text, .. }, None) if Token::parse(text).is_none() => None,
        (_, None) => return Identified::NeedsFreshState,
        (Presented::Own { text, .. }, Some(now)) => Token::parse(text)
            .filter(|token| {
                is_signed(text, &secret_of(users, &token.name))
                    && token.issued.age(now) <= idle_time
            })
            .map(Token::caller)
            .filter(|caller| users.permit(Some(caller), false).is_ok()),
        (Presented::Predecessor(name), Some(_)) => name.and_then(|name| {
            let proof = Proof::Credential(users.user(&name)?.credential);
            Some(Caller::User { name, proof })
        }),
        (Presented::Jwt(None), Some(_)) => None,
    };
    caller.map_or(Identified::Invalid, |caller| Identified::Caller(Some(caller)))
}
