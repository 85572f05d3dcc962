//! The settings of the front end.

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZeroI16;
use std::ops::RangeInclusive;
use std::str::FromStr;

use tenure_net::Url;
use tenure_store::znodes::Scheme;

use crate::digest::{DigestAlgorithm, hash_len};
use crate::kerberos::Kerberos;

/// An address for ZooKeeper clients: `tcp://host:port` or `tls://host:port`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address(Url);

impl Address {
    /// Returns the address as an `http` or `https` URL, which is the form that listeners take.
    pub fn url(&self) -> &Url {
        &self.0
    }

    /// Returns the address with `offset` added to its port.
    ///
    /// # Errors
    ///
    /// Fails if there is no such port.
    pub fn with_port_offset(&self, offset: NonZeroI16) -> Result<Address, String> {
        let port = self.0.port().and_then(|port| port.checked_add_signed(offset.get()));
        let text = self.to_string();
        match (text.rsplit_once(':'), port) {
            (Some((host, _)), Some(port @ 1..)) => format!("{host}:{port}").parse(),
            _ => Err(format!("{self} has no port at the offset {offset}")),
        }
    }
}

impl FromStr for Address {
    type Err = String;

    /// Parses an address. Without a scheme, as in a ZooKeeper connect string, `tcp` is assumed.
    fn from_str(text: &str) -> Result<Address, String> {
        let url = match text.trim().split_once("://").unwrap_or(("tcp", text.trim())) {
            ("tcp", address) => format!("http://{address}").parse().ok(),
            ("tls", address) => format!("https://{address}").parse().ok(),
            _ => None,
        };
        url.map(Address)
            .ok_or_else(|| format!("{text:?}: expected tcp://host:port or tls://host:port"))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", if self.0.is_encrypted() { "tls" } else { "tcp" }, self.0.address())
    }
}

/// The demand for client certificates at `tls://` addresses, like ZooKeeper's `ssl.clientAuth`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAuth {
    /// No certificate is requested.
    None,
    /// A client may present a certificate, which must then be valid.
    Want,
    /// Every client must present a valid certificate.
    Need,
}

impl FromStr for ClientAuth {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<ClientAuth, &'static str> {
        match &*text.to_ascii_lowercase() {
            "none" => Ok(ClientAuth::None),
            "want" => Ok(ClientAuth::Want),
            "need" => Ok(ClientAuth::Need),
            _ => Err("expected none, want or need"),
        }
    }
}

/// The four-letter words that are allowed by default, which health checks and monitoring need. They
/// reveal no session ids, and no paths except for the top-level znodes that anybody may list.
pub const DEFAULT_WORDS: &str = "ruok,isro,srvr,stat,mntr,conf,envi";

/// The settings of the ZooKeeper front end. The defaults are ZooKeeper's, except for the
/// four-letter words, of which ZooKeeper allows only `srvr`, and its 60 connections per address.
#[derive(Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
pub struct Options {
    /// Minimum session timeout, in milliseconds.
    pub min_session_timeout_ms: u32,
    /// Maximum session timeout, in milliseconds. It must not be below the minimum.
    pub max_session_timeout_ms: u32,
    /// Maximum size of a request without its length prefix, like ZooKeeper's `jute.maxbuffer`.
    pub max_request_bytes: usize,
    /// Whether reads are linearizable, as if each followed a `sync`.
    pub linearizable_reads: bool,
    /// Whether a member without a leader serves reads to the clients that accept a read-only
    /// session, like ZooKeeper's `readonlymode.enabled`.
    pub read_only_mode: bool,
    /// Whether the writes of this member's clients are checked against the quotas below
    /// `/zookeeper/quota`, like ZooKeeper's `enforceQuota`.
    pub enforce_quota: bool,
    /// The maximum number of connections from one IP address; 0 for no limit.
    pub max_client_connections: usize,
    /// Whether this member's clients pass every ACL check, like ZooKeeper's `skipACL`.
    pub skip_acl: bool,
    /// Whether protected znodes are revealed to clients that have not logged in.
    pub expose_znodes: bool,
    /// The hash algorithm of the digest scheme. It must be the same on all members.
    pub digest_algorithm: DigestAlgorithm,
    /// The passwords of the SASL DIGEST-MD5 users, by user name.
    pub sasl_users: BTreeMap<String, String>,
    /// The verifier of Kerberos logins, if they are accepted.
    pub kerberos: Option<Kerberos>,
    /// The digest id of a super user, which passes every ACL check.
    pub super_digest: Option<String>,
    /// The SASL users that pass every ACL check, in addition to the user `super`.
    pub super_users: Vec<String>,
    /// The certificate subject that passes every ACL check.
    pub x509_super_user: Option<String>,
    /// The demand for client certificates. If it is not set, they are needed exactly if there are
    /// trusted CAs.
    pub client_auth: Option<ClientAuth>,
    /// An id of the scheme `sasl` that, in an ACL, matches every authenticated SASL user.
    pub any_sasl_user: Option<String>,
    /// The schemes of which a client must authenticate with at least one. If the list is empty,
    /// authentication is optional.
    pub required_schemes: Vec<Scheme>,
    /// The four-letter words that are allowed in addition to `srvr`. The entry `*` allows all.
    pub allowed_words: Vec<String>,
    /// Whether a `tls://` address has trusted CAs, so that ACLs may use the scheme `x509`.
    pub has_certificates: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            min_session_timeout_ms: 4_000,
            max_session_timeout_ms: 40_000,
            max_request_bytes: 0xf_ffff,
            linearizable_reads: false,
            read_only_mode: false,
            enforce_quota: false,
            max_client_connections: 0,
            skip_acl: false,
            expose_znodes: false,
            digest_algorithm: DigestAlgorithm::default(),
            sasl_users: BTreeMap::new(),
            kerberos: None,
            super_digest: None,
            super_users: Vec::new(),
            x509_super_user: None,
            client_auth: None,
            any_sasl_user: None,
            required_schemes: Vec::new(),
            allowed_words: DEFAULT_WORDS.split(',').map(str::to_owned).collect(),
            has_certificates: false,
        }
    }
}

impl Options {
    /// The values that [`Options::max_request_bytes`] may have.
    pub const REQUEST_BYTES: RangeInclusive<u32> = 128 << 10..=16 << 20;
    /// The lowest value of [`Options::min_session_timeout_ms`] and of the maximum.
    pub const MIN_TIMEOUT_MS: u32 = 100;

    /// Whether a four-letter word is allowed. ZooKeeper's own scripts always need `srvr`, and a
    /// client with a read-only session looks for a quorum with `isro`.
    pub(crate) fn allows_word(&self, word: &str) -> bool {
        word == "srvr"
            || word == "isro" && self.read_only_mode
            || self.allowed_words.iter().any(|allowed| allowed == word || allowed == "*")
    }

    /// Whether the clients of a `tls://` address must present a certificate.
    pub fn needs_certificates(&self) -> bool {
        self.has_certificates && matches!(self.client_auth, None | Some(ClientAuth::Need))
    }

    /// Whether clients can authenticate with `scheme` under these settings.
    pub fn offers(&self, scheme: Scheme) -> bool {
        match scheme {
            Scheme::Digest | Scheme::Ip => true,
            Scheme::Sasl => !self.sasl_users.is_empty() || self.kerberos.is_some(),
            Scheme::X509 => self.has_certificates && self.client_auth != Some(ClientAuth::None),
            Scheme::World | Scheme::Super => false,
        }
    }
}

/// Prints no fields, so that passwords are never logged.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").finish_non_exhaustive()
    }
}

/// Validates a value for [`Options::super_digest`].
///
/// # Errors
///
/// Fails unless `id` has the form `USER:BASE64(HASH(USER:PASSWORD))`. A plaintext password in place
/// of the hash would match no client. Also fails if it
/// contains U+FFFD, with which it would match several subjects.
pub fn super_digest(id: &str) -> Result<String, &'static str> {
    hash_len(id.as_bytes())
        .filter(|&len| !DigestAlgorithm::names_for(len).is_empty())
        .map(|_| id.to_owned())
        .ok_or("expected USER:BASE64(HASH(USER:PASSWORD))")
}

/// Validates a value for [`Options::x509_super_user`].
///
/// # Errors
///
/// Fails unless `subject` has the form in which Java writes it. Subjects are compared as text, so
/// the forms that keytool and OpenSSL print by default would match no client. Also fails if it
/// contains U+FFFD, with which it would match several subjects.
pub fn x509_subject(subject: &str) -> Result<String, &'static str> {
    const TYPES: [&str; 9] = ["CN", "C", "L", "ST", "STREET", "O", "OU", "UID", "DC"];
    if subject.contains(char::REPLACEMENT_CHARACTER) {
        return Err("a subject with U+FFFD has lost characters, and would match other subjects \
                    too; write the certificate's own characters");
    }
    let is_attribute = |text: &str| {
        text.split_once('=').is_some_and(|(name, value)| {
            let is_oid = name.split('.').all(|number| number.parse::<u128>().is_ok());
            TYPES.contains(&name) || is_oid && value.starts_with('#')
        })
    };
    let unescaped = subject.replace("\\\\", "").replace("\\,", "").replace("\\+", "");
    unescaped.split([',', '+']).all(is_attribute).then(|| subject.to_owned()).ok_or(
        "expected a subject as zkCli's whoami prints it, such as CN=admin,O=Example, without \
         spaces after the commas",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn super_digest_rejects_a_plaintext_password() {
        assert!(super_digest("u:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=").is_ok());
        assert!(["", "u", "u:", "u:password"].iter().all(|id| super_digest(id).is_err()));
    }

    #[test]
    fn a_subject_that_no_client_can_have_is_rejected() {
        assert!(
            x509_subject(r"1.2.840.113549.1.9.1=#160161,CN=a+UID=b\\,O=Example\, Inc.").is_ok()
        );
        for bad in ["", "admin", "cn=a", "/CN=a", "CN = a", "CN=a, O=b", "emailAddress=a@b,CN=a"] {
            assert!(x509_subject(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_subject_that_has_lost_characters_is_rejected() {
        assert!(x509_subject("CN=J\u{f6}rg").is_ok());
        assert!(x509_subject("CN=J\u{fffd}rg").is_err());
    }
}
