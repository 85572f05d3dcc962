//! What a connection has proved about its client, and the ACLs that it may set.

mod sasl;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use tenure_store::znodes::{Acl, AclEntry, Code, Identity, Scheme, parse_network};

use crate::options::Options;
use crate::wire::jute::RawAclEntry;

/// The memory for the identities of a connection: enough for 3,000 digests. They are part of each
/// of its entries.
const MAX_IDENTITIES_BYTES: usize = 256 << 10;
/// The most that an encoded ACL entry takes besides its id.
const ENTRY_BYTES: usize = 10;

/// The SASL user that passes every check, as in ZooKeeper.
const SASL_SUPERUSER: &str = "super";

/// The state of authentication. It belongs to the connection: after a reconnect the client
/// authenticates again.
pub(crate) struct Auth {
    options: Arc<Options>,
    /// Sorted.
    identities: Arc<[Identity]>,
    /// Of the SASL challenge that was sent.
    nonce: Option<String>,
    /// An identity that only serves ACL checks: [`Options::any_sasl_user`], unless the client is
    /// that very user.
    implied: Option<Identity>,
}

impl Auth {
    /// For a client at this address, with a verified certificate of this subject.
    pub(crate) fn new(
        options: Arc<Options>,
        address: Option<IpAddr>,
        subject: Option<String>,
    ) -> Auth {
        let address = address.map(|address| Identity {
            scheme: Scheme::Ip,
            id: address.to_canonical().to_string().into(),
        });
        let subject = subject.map(|subject| Identity { scheme: Scheme::X509, id: subject.into() });
        Auth {
            options,
            identities: address.into_iter().chain(subject).collect(),
            nonce: None,
            implied: None,
        }
    }

    /// The client's identities. The allocation stays the same until one is added.
    pub(crate) fn identities(&self) -> &Arc<[Identity]> {
        &self.identities
    }

    /// The memory of the identities.
    pub(crate) fn size_bytes(&self) -> usize {
        self.identities.iter().map(|identity| size_of::<Identity>() + identity.id.len()).sum()
    }

    /// By how much the scheme `auth` may enlarge the ACLs of one request. ZooKeeper's servers
    /// exchange at most twice `jute.maxbuffer`.
    pub(crate) fn max_expansion_bytes(&self) -> usize {
        self.options.max_request_bytes + (4 << 20)
    }

    fn proved(&self) -> impl Iterator<Item = &Identity> + Clone {
        self.identities.iter().filter(|identity| self.implied.as_ref() != Some(identity))
    }

    /// Whether the client may send anything but its credentials.
    pub(crate) fn is_admitted(&self) -> bool {
        let required = &self.options.required_schemes;
        required.is_empty()
            || self.identities.iter().any(|identity| required.contains(&identity.scheme))
    }

    /// Each identity's scheme and user name.
    pub(crate) fn users(&self) -> impl Iterator<Item = (&'static str, &[u8])> {
        self.proved().map(|Identity { scheme, id }| {
            (scheme.name(), if *scheme == Scheme::Digest { user_of(id) } else { &id[..] })
        })
    }

    /// An auth request. Any password is accepted: it only yields another id.
    pub(crate) fn add(&mut self, scheme: &[u8], credentials: &[u8]) -> Result<(), Code> {
        match Scheme::named(scheme) {
            Some(Scheme::Digest) => {
                let hash = self.options.digest_algorithm.hash(credentials);
                let id = [user_of(credentials), b":", hash.as_bytes()].concat();
                if self.options.super_digest.as_ref().is_some_and(|digest| digest.as_bytes() == id)
                {
                    self.insert(Scheme::Super, Vec::new())?;
                }
                self.insert(Scheme::Digest, id)
            }
            // The connection has these from its beginning.
            Some(scheme @ (Scheme::Ip | Scheme::X509))
                if self.identities.iter().any(|it| it.scheme == scheme) =>
            {
                Ok(())
            }
            _ => Err(Code::AuthFailed),
        }
    }

    /// Takes the client's next SASL token, and returns the server's. As in ZooKeeper, there is none
    /// if SASL is not set up: the client decides whether to go on without it.
    pub(crate) fn step_sasl(&mut self, token: &[u8]) -> Result<Option<Vec<u8>>, Code> {
        if !self.options.offers(Scheme::Sasl) {
            return Ok(None);
        }
        let is_required = self.options.required_schemes.contains(&Scheme::Sasl);
        let refusal = if is_required { Code::SessionClosedRequireAuth } else { Code::AuthFailed };
        self.step_digest_md5(token).map(Some).ok_or(refusal)
    }

    fn step_digest_md5(&mut self, token: &[u8]) -> Option<Vec<u8>> {
        let Some(nonce) = self.nonce.take() else {
            let mut random = [0; 24];
            // A client that begins with a token uses another mechanism.
            getrandom::fill(&mut random).ok().filter(|()| token.is_empty())?;
            return Some(sasl::challenge(self.nonce.insert(BASE64_STANDARD.encode(random))));
        };
        let (user, proof) = sasl::verify(token, &nonce, &self.options.sasl_users)?;
        if user == SASL_SUPERUSER || self.options.super_users.contains(&user) {
            self.insert(Scheme::Super, Vec::new()).ok()?;
        }
        if let Some(any) = self.options.any_sasl_user.clone() {
            self.implied =
                (any != user).then(|| Identity { scheme: Scheme::Sasl, id: any.clone().into() });
            self.insert(Scheme::Sasl, any.into_bytes()).ok()?;
        }
        self.insert(Scheme::Sasl, user.into_bytes()).ok().map(|()| proof)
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

    /// The ACL to store for one in a request; none if that is invalid. Duplicates are dropped, and
    /// then each entry of the scheme `auth` is replaced by one for each identity that the client
    /// has authenticated. That uses up `room_bytes`.
    pub(crate) fn resolve(&self, entries: &[RawAclEntry], room_bytes: &mut usize) -> Option<Acl> {
        let mut resolved = Vec::new();
        let mut seen = BTreeSet::new();
        for (perms, scheme, id) in
            entries.iter().filter(|entry| entries.len() == 1 || seen.insert(*entry))
        {
            if scheme != "auth" {
                let scheme = Scheme::named(scheme).filter(|&scheme| self.is_valid(scheme, id))?;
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
            // No client could ever match them otherwise.
            Scheme::Sasl => self.options.offers(scheme) && is_principal(text),
            Scheme::X509 => self.options.offers(scheme) && text.contains('='),
            Scheme::Super => false,
        }
    }
}

/// ZooKeeper takes any name without a realm, and otherwise `primary@REALM` or
/// `primary/instance@REALM`.
fn is_principal(id: &str) -> bool {
    id.split_once('@')
        .is_none_or(|(name, realm)| name.matches('/').count() <= 1 && !realm.contains(['/', '@']))
}

fn user_of(id: &[u8]) -> &[u8] {
    id.split(|&byte| byte == b':').next().unwrap_or_default()
}
