//! The one decision on whom a token identifies.
//!
//! It is made first with the users that this member has, which may be stale. If they cannot decide
//! it, it is made once more with those of a linearizable read. The request is authorized later, by
//! the state that it reads or the entry that executes it.

use std::time::Duration;

use tenure_store::{Caller, Proof, Users};

use super::jwt::Claims;
use super::tokens::{Issued, Token, is_signed, secret_of};

/// A token, with what the member knows of it besides its users.
pub(crate) enum Presented<'a> {
    /// Tokens are signed with the secret in the state. The caller is known if this one was accepted
    /// before, and is in use.
    Own { text: &'a str, recalled: Option<Caller> },
    /// They are signed with a key of the members. None unless this one is, and is valid now.
    Jwt(Option<Claims>),
    /// They are made by entries of etcd's log. The user, if such an entry has made this one.
    Predecessors(Option<String>),
}

/// Whom a token identifies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Identified {
    /// This caller, or nobody because authentication is disabled.
    Caller(Option<Caller>),
    /// Nobody, and the request is refused.
    Invalid,
    /// The answer depends on changes that this member may not have applied.
    NeedsFreshState,
}

/// Decides it. `read_at` is the time of the linearizable read that `users` are from, if they are;
/// then the result is final. An unused token lasts for `idle_time`.
pub(crate) fn authenticate(
    token: Presented<'_>,
    users: &Users,
    read_at: Option<Issued>,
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
            Presented::Predecessors(_) => true,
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
        (Presented::Predecessors(name), Some(_)) => name.and_then(|name| {
            let proof = Proof::Credential(users.user(&name)?.credential);
            Some(Caller::User { name, proof })
        }),
        (Presented::Jwt(None), Some(_)) => None,
    };
    caller.map_or(Identified::Invalid, |caller| Identified::Caller(Some(caller)))
}
