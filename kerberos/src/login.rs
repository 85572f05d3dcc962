//! The server side of the SASL mechanism GSSAPI (RFC 4752 §3.2). There is no security layer, as in
//! ZooKeeper.

use libgssapi::context::{SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::error::{Error, MajorFlags};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_KRB5_PRINCIPAL};

/// The first byte of a client's first token (RFC 2743 §3.1).
const INITIAL_TOKEN_TAG: u8 = 0x60;
/// The bit of the security layer "none".
pub(crate) const NO_SECURITY_LAYER: u8 = 1;
/// The server's offer: no security layer, and a buffer of 65,536 bytes.
const OFFER: [u8; 4] = [NO_SECURITY_LAYER, 1, 0, 0];

/// The base of the library's minor status codes, to which the error codes of RFC 4120 are added.
const ERROR_BASE: u32 = 0x96c7_3a00;
/// The errors of a forged ticket, or of a ticket for another service (RFC 4120 §7.5.9):
/// `KRB_AP_ERR_BAD_INTEGRITY`, `KRB_AP_ERR_NOT_US`, `KRB_AP_ERR_BADMATCH`, `KRB_AP_ERR_MODIFIED`.
const BAD_TICKET_ERRORS: [u32; 4] = [31, 35, 36, 41];

/// The reason why a login has ended without an identity.
///
/// A ZooKeeper client never retries after bad credentials. So an error counts as that only if it is
/// certain: an unreadable keytab, an unknown key version or a skewed clock may be repaired.
pub(crate) enum Failure {
    BadCredentials(String),
    Transient(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let is_defective = [
            MajorFlags::GSS_S_BAD_MECH,
            MajorFlags::GSS_S_BAD_SIG,
            MajorFlags::GSS_S_DEFECTIVE_TOKEN,
        ]
        .iter()
        .any(|flags| error.major.bits() & 0x00ff_0000 == flags.bits());
        if is_defective || BAD_TICKET_ERRORS.contains(&error.minor.wrapping_sub(ERROR_BASE)) {
            Failure::BadCredentials(error.to_string())
        } else {
            Failure::Transient(error.to_string())
        }
    }
}

/// The identity of the server.
pub(crate) struct Service {
    /// The server's principal with its realm; `None` for any principal in the keytab.
    principal: Option<Vec<u8>>,
    /// The default realm in `krb5.conf`; empty if there is none.
    pub(crate) default_realm: String,
}

impl Service {
    /// Checks that the keytab has a key of `principal`, or any key if `principal` is `*`.
    pub(crate) fn new(principal: &str) -> Result<Service, Failure> {
        let name = (principal != "*").then(|| parse_name(principal)).transpose()?;
        Cred::acquire(name.as_ref(), None, CredUsage::Accept, None)?;
        let principal = name.map(|name| name.display_name()).transpose()?;
        let qualified = parse_name("a").and_then(|name| name.display_name());
        let qualified = qualified.map(|name| String::from_utf8_lossy(&name).into_owned());
        let default_realm = qualified.unwrap_or_default().replacen("a@", "", 1);
        Ok(Service { principal: principal.map(|name| name.to_vec()), default_realm })
    }
}

pub(crate) fn parse_name(text: &str) -> Result<Name, Error> {
    Name::new(text.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?.canonicalize(Some(GSS_MECH_KRB5))
}

enum Expected {
    Ticket,
    /// The client's empty response to the server's proof of its own identity.
    Acknowledgement,
    SecurityLayer,
}

/// An unfinished login.
pub(crate) struct Login {
    context: ServerCtx,
    expected: Expected,
}

/// The result of a step of a login.
pub(crate) enum Progress {
    /// The login needs the client's response to this token.
    Continue(Login, Vec<u8>),
    /// The client has proved that it is this principal.
    Done(Vec<u8>),
}

impl Login {
    /// Begins a login. The library reads the keytab for each, so new keys need no restart.
    pub(crate) fn new() -> Login {
        Login { context: ServerCtx::new(None), expected: Expected::Ticket }
    }

    /// Processes the client's next token.
    pub(crate) fn step(mut self, service: &Service, token: &[u8]) -> Result<Progress, Failure> {
        match self.expected {
            Expected::Ticket => match self.accept(service, token)? {
                Some(proof) => {
                    self.expected = Expected::Acknowledgement;
                    Ok(Progress::Continue(self, proof))
                }
                None => self.offer(),
            },
            Expected::Acknowledgement => self.offer(),
            Expected::SecurityLayer => {
                // The authorization id after the buffer size is ignored: only the ticket counts.
                let choice = self.context.unwrap(token)?;
                require(matches!(*choice, [NO_SECURITY_LAYER, _, _, _, ..]), "a security layer")?;
                Ok(Progress::Done(self.context.source_name()?.display_name()?.to_vec()))
            }
        }
    }

    /// Verifies the client's ticket. Returns the server's proof, if the client has asked for one.
    fn accept(&mut self, service: &Service, token: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        // The library reports other tokens with an unspecified error.
        require(token.first() == Some(&INITIAL_TOKEN_TAG), "another SASL mechanism than GSSAPI")?;
        let proof = self.context.step(token, None)?;
        let is_kerberos = self.context.is_complete() && self.context.mechanism()? == GSS_MECH_KRB5;
        require(is_kerberos, "another GSSAPI mechanism than Kerberos")?;
        // The library accepts a ticket for any principal in the keytab.
        let target = self.context.target_name()?.display_name()?;
        let is_ours = service.principal.as_ref().is_none_or(|principal| **principal == *target);
        require(is_ours, &format!("the service {}", String::from_utf8_lossy(&target)))?;
        Ok(proof.map(|proof| proof.to_vec()))
    }

    fn offer(mut self) -> Result<Progress, Failure> {
        let offer = self.context.wrap(false, &OFFER)?.to_vec();
        self.expected = Expected::SecurityLayer;
        Ok(Progress::Continue(self, offer))
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), Failure> {
    let refusal = || Failure::BadCredentials(format!("the client asks for {otherwise}"));
    holds.then_some(()).ok_or_else(refusal)
}
