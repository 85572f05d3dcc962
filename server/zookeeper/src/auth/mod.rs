//! Authentication of a connection's client, and validation of the ACLs that the client sets.

mod sasl;

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tenure_store::znodes::{Acl, AclEntry, Code, Identity, Rehearsal, Scheme, parse_network};

use crate::kerberos::Step;
use crate::options::Options;
use crate::wire::jute::RawAclEntry;
use crate::wire::opcode;

/// Maximum memory for the authenticated identities of one connection, enough for 3,000 ids of the
/// digest scheme. The identities are part of every log entry that the connection proposes.
const MAX_IDENTITIES_BYTES: usize = 256 << 10;
/// Maximum size of an encoded ACL entry in bytes, excluding its id.
const ENTRY_BYTES: usize = 10;

/// The name of the SASL user that passes every ACL check, as in ZooKeeper.
const SASL_SUPERUSER: &str = "super";

/// The purpose of the port at which a connection has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Clients,
    /// The port accepts only an import, and does so without a login.
    Import,
    /// The port serves clients, but only during this rehearsal.
    Rehearsal(Rehearsal),
}

impl Purpose {
    /// Whether the port may have sessions while the tree is that of `rehearsal`, or the real one.
    /// A client must never mistake the one for the other.
    pub(crate) fn serves(self, rehearsal: Option<Rehearsal>) -> bool {
        match self {
            Purpose::Clients => rehearsal.is_none(),
            Purpose::Import => true,
            Purpose::Rehearsal(own) => rehearsal == Some(own),
        }
    }
}

/// The authentication state of one connection. It does not belong to the session: a client
/// authenticates again after it reconnects.
pub(crate) struct Auth {
    pub(crate) purpose: Purpose,
    options: Arc<Options>,
    /// The client's identities (each a scheme and an id) that ACLs are checked against, sorted.
    identities: Arc<[Identity]>,
    /// The nonce of the SASL challenge that awaits the client's response.
    nonce: Option<String>,
    /// The id of the Kerberos login that awaits the client's next token.
    kerberos_login: Option<u64>,
    /// The helper's result for the token of the next request.
    kerberos_step: Option<Step>,
    /// The members of `identities` that serve only for ACL checks, such as the wildcard
    /// [`Options::any_sasl_user`]. They are left out of the client's own identities, for example
    /// when an ACL with the scheme `auth` is resolved.
    implied: Vec<Identity>,
    /// The scheme and the user name of the latest login, whether or not it has succeeded.
    login: Option<String>,
}

impl Auth {
    /// Creates the state for a new connection, from the client's IP address and the spellings of
    /// its verified certificate's subject. The first spelling is the client's own identity, and all
    /// of them match in ACLs.
    pub(crate) fn new(options: Arc<Options>, address: Option<IpAddr>, subjects: &[String]) -> Auth {
        let address = address.map(|address| Identity {
            scheme: Scheme::Ip,
            id: address.to_canonical().to_string().into(),
        });
        let x509 = |subject: &String| Identity { scheme: Scheme::X509, id: subject.clone().into() };
        let mut identities: BTreeSet<_> =
            address.into_iter().chain(subjects.first().map(x509)).collect();
        if options.x509_super_user.as_ref().is_some_and(|subject| subjects.contains(subject)) {
            identities.insert(Identity { scheme: Scheme::Super, id: "".into() });
        }
        let mut implied: Vec<_> =
            subjects.iter().map(x509).filter(|it| !identities.contains(it)).collect();
        // The identities are part of each log entry, so members without this setting apply the
        // client's writes in the same way.
        let unchecked = Identity { scheme: Scheme::Super, id: "skipACL".into() };
        implied.extend(options.skip_acl.then_some(unchecked));
        identities.extend(implied.clone());
        let login = subjects.first().map(|subject| format!("x509:{subject}"));
        Auth {
            purpose: Purpose::Clients,
            options,
            identities: identities.into_iter().collect(),
            nonce: None,
            kerberos_login: None,
            kerberos_step: None,
            implied,
            login,
        }
    }

    /// Takes the name of the latest login, such as `sasl:kafka`. The first is the certificate's.
    pub(crate) fn take_login(&mut self) -> Option<String> {
        self.login.take()
    }

    /// Returns the client's identities. The `Arc` is replaced only when an identity is added.
    pub(crate) fn identities(&self) -> &Arc<[Identity]> {
        &self.identities
    }

    /// Returns a hash of the passwords with which the client has claimed `login`, such as
    /// `digest:app`; 0 if the login is of a scheme that verifies names.
    pub(crate) fn secret_of(&self, login: &str) -> u64 {
        let Some(name) = login.strip_prefix("digest:") else { return 0 };
        let is_claim =
            |it: &&Identity| it.scheme == Scheme::Digest && it.id.starts_with(name.as_bytes());
        let mut hasher = DefaultHasher::new();
        self.identities.iter().filter(is_claim).for_each(|identity| identity.id.hash(&mut hasher));
        hasher.finish()
    }

    /// Returns the memory that the identities use, in bytes.
    pub(crate) fn size_bytes(&self) -> usize {
        self.identities.iter().map(|identity| size_of::<Identity>() + identity.id.len()).sum()
    }

    /// Returns the maximum number of bytes by which the ACLs of one request may grow when entries
    /// of the scheme `auth` are replaced by the client's identities. ZooKeeper has a limit too: its
    /// servers exchange packets of at most twice `jute.maxbuffer`.
    pub(crate) fn max_expansion_bytes(&self) -> usize {
        self.options.max_request_bytes + (4 << 20)
    }

    /// Returns the client's own identities, without those that serve only for ACL checks.
    fn proved(&self) -> impl Iterator<Item = &Identity> + Clone {
        self.identities.iter().filter(|identity| !self.implied.contains(identity))
    }

    /// Whether the client may send a request with this opcode. Until it has authenticated with a
    /// required scheme, it may send only authentication requests.
    pub(crate) fn admits(&self, code: i32) -> bool {
        if self.purpose == Purpose::Import {
            return [opcode::AUTH, opcode::IMPORT, opcode::PING, opcode::CLOSE_SESSION]
                .contains(&code);
        }
        if let Purpose::Rehearsal(Rehearsal { serves_tree: false, .. }) = self.purpose {
            return [opcode::AUTH, opcode::SASL, opcode::PING, opcode::CLOSE_SESSION]
                .contains(&code);
        }
        let required = &self.options.required_schemes;
        required.is_empty()
            || [opcode::AUTH, opcode::SASL].contains(&code)
            || self.identities.iter().any(|identity| required.contains(&identity.scheme))
    }

    /// Returns the scheme and user name of each identity that the client has authenticated.
    pub(crate) fn users(&self) -> impl Iterator<Item = (&'static str, &[u8])> {
        self.proved().map(|Identity { scheme, id }| {
            (scheme.name(), if *scheme == Scheme::Digest { user_of(id) } else { &id[..] })
        })
    }

    /// Handles an auth request. The digest scheme accepts any password: a wrong one just yields an
    /// id that matches no ACL.
    pub(crate) fn add(&mut self, scheme: &[u8], credentials: &[u8]) -> Result<(), Code> {
        match Scheme::from_name(scheme) {
            Some(Scheme::Digest) => {
                // Without a colon, the whole text is the secret.
                let user = if credentials.contains(&b':') { user_of(credentials) } else { b"" };
                self.login = Some(format!("digest:{:.64}", String::from_utf8_lossy(user)));
                let hash = self.options.digest_algorithm.hash(credentials);
                let id = [user_of(credentials), b":", hash.as_bytes()].concat();
                if self.options.super_digest.as_ref().is_some_and(|digest| digest.as_bytes() == id)
                {
                    self.insert(Scheme::Super, Vec::new())?;
                }
                self.insert(Scheme::Digest, id)
            }
            // The connection has had these identities since it was opened.
            Some(scheme @ (Scheme::Ip | Scheme::X509))
                if self.identities.iter().any(|it| it.scheme == scheme) =>
            {
                Ok(())
            }
            _ => Err(Code::AuthFailed),
        }
    }

    /// Processes the client's next SASL token, and returns the server's token.
    ///
    /// As in ZooKeeper, there is no token if SASL is not configured: the client then decides
    /// whether to continue without it.
    pub(crate) fn step_sasl(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, Code> {
        if !self.options.offers(Scheme::Sasl) {
            return Ok(None);
        }
        let is_required = self.options.required_schemes.contains(&Scheme::Sasl);
        let refusal = if is_required { Code::SessionClosedRequireAuth } else { Code::AuthFailed };
        self.kerberos_login = None;
        match self.kerberos_step.take() {
            None => self.step_digest_md5(token).map(Some),
            Some(Step::Continue(login, token)) => {
                self.kerberos_login = Some(login);
                Some(Some(token))
            }
            // The Java client takes only a null token as the end.
            Some(Step::Done(user)) => {
                self.login = Some(format!("sasl:{user}"));
                self.add_sasl_user(user).map(|()| None)
            }
            Some(Step::Refused(_)) => None,
        }
        .ok_or(refusal)
    }

    /// Whether a SASL request may come next, and the helper has no result for it yet.
    pub(crate) fn needs_kerberos_step(&self) -> bool {
        self.admits(opcode::SASL) && self.kerberos_step.is_none()
    }

    pub(crate) fn kerberos_login(&self) -> Option<u64> {
        self.kerberos_login
    }

    pub(crate) fn set_kerberos_step(&mut self, step: Step) {
        self.kerberos_step = Some(step);
    }

    fn step_digest_md5(&mut self, token: &[u8]) -> Option<Vec<u8>> {
        let Some(nonce) = self.nonce.take() else {
            let mut random = [0; 24];
            // In DIGEST-MD5 the server speaks first, so a client that starts with a token uses
            // another mechanism.
            getrandom::fill(&mut random).ok().filter(|()| token.is_empty())?;
            return Some(sasl::challenge(self.nonce.insert(BASE64_STANDARD.encode(random))));
        };
        self.login = sasl::claimed_user(token).map(|user| format!("sasl:{user}"));
        let (user, proof) = sasl::verify(token, &nonce, &self.options.sasl_users)?;
        self.add_sasl_user(user).map(|()| proof)
    }

    fn add_sasl_user(&mut self, user: String) -> Option<()> {
        if user == SASL_SUPERUSER || self.options.super_users.contains(&user) {
            self.insert(Scheme::Super, Vec::new()).ok()?;
        }
        if let Some(any) = self.options.any_sasl_user.clone() {
            let wildcard = Identity { scheme: Scheme::Sasl, id: any.clone().into() };
            self.implied.retain(|identity| *identity != wildcard);
            self.implied.extend((any != user).then_some(wildcard));
            self.insert(Scheme::Sasl, any.into_bytes()).ok()?;
        }
        self.insert(Scheme::Sasl, user.into_bytes()).ok()
    }

    fn insert(&mut self, scheme: Scheme, id: Vec<u8>) -> Result<(), Code> {
        let identity = Identity { scheme, id: id.into() };
        let Err(at) = self.identities.binary_search(&identity) else { return Ok(()) };
        if self.size_bytes() + identity.id.len() > MAX_IDENTITIES_BYTES {
            return Err(Code::AuthFailed);
        }
        self.identities =
            [&self.identities[..at], &[identity], &self.identities[at..]].concat().into();
        Ok(())
    }

    /// Converts the ACL in a request to the ACL to store. Returns `None` if the ACL is invalid.
    ///
    /// Duplicates are dropped. Then each entry of the scheme `auth` is replaced by one entry for
    /// each identity that the client has authenticated. The size of these entries is subtracted
    /// from `room_bytes`, and the ACL is invalid if they do not fit.
    pub(crate) fn resolve(&self, entries: &[RawAclEntry], room_bytes: &mut usize) -> Option<Acl> {
        let mut resolved = Vec::new();
        let mut seen = BTreeSet::new();
        for (perms, scheme, id) in
            entries.iter().filter(|entry| entries.len() == 1 || seen.insert(*entry))
        {
            if scheme != "auth" {
                let scheme =
                    Scheme::from_name(scheme).filter(|&scheme| self.is_valid(scheme, id))?;
                resolved.push(AclEntry { perms: *perms, scheme, id });
                continue;
            }
            let own = self.proved().filter(|it| ![Scheme::Ip, Scheme::Super].contains(&it.scheme));
            own.clone().next()?;
            for identity in own {
                *room_bytes = room_bytes.checked_sub(ENTRY_BYTES + identity.id.len())?;
                resolved.push(AclEntry {
                    perms: *perms,
                    scheme: identity.scheme,
                    id: &identity.id,
                });
            }
        }
        (!entries.is_empty()).then(|| Acl::new(resolved))
    }

    fn is_valid(&self, scheme: Scheme, id: &[u8]) -> bool {
        let Ok(text) = std::str::from_utf8(id) else { return false };
        match scheme {
            Scheme::World => text == "anyone",
            Scheme::Digest => text.trim_end_matches(':').matches(':').count() == 1,
            Scheme::Ip => parse_network(id).is_some(),
            // These schemes must be configured, or no client could ever match the entry.
            Scheme::Sasl => self.options.offers(scheme) && is_principal(text),
            Scheme::X509 => self.options.has_certificates && text.contains('='),
            Scheme::Super => false,
        }
    }
}

/// Whether ZooKeeper accepts `id` as a SASL principal: any name without a realm, `primary@REALM`,
/// or `primary/instance@REALM`.
fn is_principal(id: &str) -> bool {
    id.split_once('@')
        .is_none_or(|(name, realm)| name.matches('/').count() <= 1 && !realm.contains(['/', '@']))
}

fn user_of(id: &[u8]) -> &[u8] {
    id.split(|&byte| byte == b':').next().unwrap_or_default()
}
