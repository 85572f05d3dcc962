//! The server side of SASL DIGEST-MD5 (RFC 2831). There is no security layer, as in ZooKeeper.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

/// The size limit for the client's response, from RFC 2831.
const MAX_TOKEN_BYTES: usize = 4096;

/// Returns the server's initial challenge, with the realm that ZooKeeper's clients expect.
pub(super) fn challenge(nonce: &str) -> Vec<u8> {
    format!(r#"realm="zk-sasl-md5",nonce="{nonce}",qop="auth",charset=utf-8,algorithm=md5-sess"#)
        .into_bytes()
}

/// Verifies the client's response to the challenge with `nonce`. On success, returns the user's
/// name and the token which proves that the server knows the password too.
pub(super) fn verify(
    token: &[u8],
    nonce: &str,
    users: &BTreeMap<String, String>,
) -> Option<(String, Vec<u8>)> {
    let directives =
        directives(std::str::from_utf8(token).ok().filter(|it| it.len() < MAX_TOKEN_BYTES)?)?;
    let get = |name: &str| directives.get(name).map(String::as_str);
    let user = get("username")?;
    let cnonce = get("cnonce")?;
    let uri = get("digest-uri")?;
    let is_ours = get("nonce")? == nonce
        && get("nc")? == "00000001"
        && get("qop").is_none_or(|qop| qop == "auth")
        && get("authzid").is_none_or(|other| other == user);
    if !is_ours {
        return None;
    }
    let secret = [user, get("realm").unwrap_or_default(), users.get(user)?].map(latin1).join(&b':');
    let authzid = get("authzid").map(|it| format!(":{it}")).unwrap_or_default();
    let key = Md5::new()
        .chain_update(Md5::digest(secret))
        .chain_update(format!(":{nonce}:{cnonce}{authzid}"))
        .finalize();
    let sign = |method: &str| {
        let request = Md5::digest(format!("{method}:{uri}"));
        format!("{:x}", Md5::digest(format!("{key:x}:{nonce}:00000001:{cnonce}:auth:{request:x}")))
    };
    // The nonce is used only once, so the timing of this comparison reveals nothing useful.
    (get("response")? == sign("AUTHENTICATE"))
        .then(|| (user.to_owned(), format!("rspauth={}", sign("")).into_bytes()))
}

/// Returns the user name in the client's response, without verifying it.
pub(super) fn claimed_user(token: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(token).ok().filter(|it| it.len() < MAX_TOKEN_BYTES)?;
    directives(text)?.remove("username")
}

/// Encodes text for hashing: as ISO 8859-1 if possible, and otherwise as UTF-8 (RFC 2831 §2.1.2.1).
fn latin1(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(c).ok()).collect::<Option<_>>().unwrap_or_else(|| text.into())
}

/// Parses comma-separated pairs `name=value` or `name="value"`. Returns `None` if a name is
/// repeated or a quote is not closed.
fn directives(mut text: &str) -> Option<BTreeMap<String, String>> {
    let mut directives = BTreeMap::new();
    while let Some((name, rest)) = text.trim_start_matches([',', ' ']).split_once('=') {
        let mut value = String::new();
        if let Some(mut quoted) = rest.strip_prefix('"').map(str::chars) {
            while let Some(c) = Some(quoted.next()?).filter(|&c| c != '"') {
                value.push(if c == '\\' { quoted.next()? } else { c });
            }
            text = quoted.as_str();
        } else {
            let (token, rest) = rest.split_once(',').unwrap_or((rest, ""));
            (value, text) = (token.trim().to_owned(), rest);
        }
        if directives.insert(name.trim().to_ascii_lowercase(), value).is_some() {
            return None;
        }
    }
    Some(directives)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the verification against the example in RFC 2831 §4.
    #[test]
    fn the_right_password_is_accepted_for_its_own_nonce() {
        let token = concat!(
            r#"charset=utf-8,username="chris",realm="elwood.innosoft.com","#,
            r#"nonce="OA6MG9tEQGm2hh",nc=00000001,"#,
            "\n            ",
            r#"cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com","#,
            "response=d388dad90d4bbd760a152321f2143af7,qop=auth",
        )
        .as_bytes();
        let users = |password: &str| BTreeMap::from([("chris".to_owned(), password.to_owned())]);
        let proof = b"rspauth=ea40f60335c427b5527b84dbabcdfffd".to_vec();
        assert_eq!(
            verify(token, "OA6MG9tEQGm2hh", &users("secret")),
            Some(("chris".to_owned(), proof))
        );
        assert_eq!(verify(token, "OA6MG9tEQGm2hh", &users("other")), None);
        assert_eq!(verify(token, "another", &users("secret")), None);
    }
}
