//! Finds a chain from a leaf certificate to a trusted certificate (RFC 5280, §6).
//!
//! webpki is tried first. It follows the rules of the public web, which many private PKIs break, so
//! a fallback looks for a chain that Go's `crypto/x509` would accept: a certificate may be of
//! version 1, a CA certificate may also serve as a leaf, and a leaf that is itself trusted needs no
//! issuer. Either chain must also meet the restrictions that Go has and webpki lacks: a trusted
//! certificate must be valid like any other, and an issuer's key usage is enforced.
//!
//! Java's rules are an option. A trusted certificate is then only a name and a key, whose dates and
//! usages do not matter, and a leaf's key usage must allow signatures.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{
    ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert,
};

use crate::certificate::Certificate;

/// The maximum number of signatures that one search verifies, as in Go. A limit is needed because
/// the remote side chooses the intermediates.
const MAX_SIGNATURES: usize = 100;
/// The maximum number of intermediates in a chain that webpki accepts.
const MAX_WEBPKI_INTERMEDIATES: usize = 6;
/// The maximum number of links from an issuer to a certificate that are followed in one search for
/// a certificate chain.
const MAX_STEPS: usize = 1000;
/// The maximum number of comparisons of a name with a name constraint in one search, as in Go.
const MAX_COMPARISONS: usize = 250_000;

/// The work that one search for a certificate chain has done so far. The search fails if this
/// exceeds limits such as `MAX_SIGNATURES`.
#[derive(Default)]
struct Work {
    steps: usize,
    /// The cached results of signature checks, keyed by (issuer, signed certificate). Each is an
    /// index into the list of the trusted certificates, followed by the leaf and the intermediates.
    signatures: BTreeMap<(usize, usize), bool>,
    comparisons: usize,
    /// The reason why the first candidate chain was rejected, other than a signature mismatch.
    error: Option<String>,
}

impl Work {
    fn check(&self) -> Result<(), String> {
        if self.steps > MAX_STEPS || self.signatures.len() > MAX_SIGNATURES {
            return Err("there are too many possible chains of certificates".to_owned());
        }
        if self.comparisons > MAX_COMPARISONS {
            return Err("the certificates have too many names and name constraints".to_owned());
        }
        Ok(())
    }
}

/// The role in which a certificate is presented: TLS server or TLS client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Server,
    Client,
}

/// The parameters of a search for a certificate chain.
pub(crate) struct Search<'a> {
    pub(crate) trusted: &'a [Certificate],
    pub(crate) intermediates: &'a [Certificate],
    pub(crate) purpose: Purpose,
    /// The current time, in seconds since 1970.
    pub(crate) now_s: i64,
    /// Whether a chain is valid only if webpki accepts it. If false, a chain that webpki rejects is
    /// checked again by Go's more lenient rules.
    pub(crate) is_strict: bool,
    /// Whether dates and usages are checked as in Java, instead of as in Go.
    pub(crate) follows_java: bool,
}

impl<'a> Search<'a> {
    /// Checks that a valid chain leads from `leaf` to a trusted certificate. The error is a
    /// human-readable message.
    pub(crate) fn verify(&self, leaf: &'a Certificate) -> Result<(), String> {
        let is_trusted = self.trusted.iter().any(|trusted| trusted.der == leaf.der);
        if self.follows_java {
            if is_trusted {
                return Ok(());
            }
            self.check_as_java(leaf)?;
        }
        self.check(leaf)?;
        self.check_purpose(leaf, leaf.extensions.purposes)?;
        let refusal = self.search_with_webpki(leaf);
        if refusal.is_ok() || self.is_strict {
            return refusal;
        }
        if is_trusted {
            return Ok(());
        }
        self.search(leaf, &mut Work::default())
    }

    fn search_with_webpki(&self, leaf: &Certificate) -> Result<(), String> {
        let refused = |error: webpki::Error| {
            // Report only the name of the error variant: its fields can be a thousand characters of
            // DER.
            let name: String =
                error.to_string().chars().take_while(char::is_ascii_alphanumeric).collect();
            about(leaf, &format!("fails strict verification: {name}"))
        };
        let trusted: Vec<CertificateDer<'_>> =
            self.trusted.iter().map(|it| it.der[..].into()).collect();
        let intermediates: Vec<CertificateDer<'_>> =
            self.issuers_of(leaf).iter().map(|it| it.der[..].into()).collect();
        let (roots, anchors): (Vec<_>, Vec<_>) = (self.trusted.iter().zip(&trusted))
            .filter_map(|(root, der)| Some((root, anchor_from_trusted_cert(der).ok()?)))
            .unzip();
        let work = RefCell::new(Work::default());
        let restrict = |path: &VerifiedPath<'_>| {
            let root =
                anchors.iter().position(|it| std::ptr::eq(it, path.anchor())).map(|at| roots[at]);
            let between = path
                .intermediate_certificates()
                .map(|used| self.intermediates.iter().find(|it| it.der == *used.der()));
            let chain: Option<Vec<_>> =
                [Some(leaf)].into_iter().chain(between).chain([root]).collect();
            let work = &mut *work.borrow_mut();
            self.validate(&chain.expect("a path is made of the given certificates"), work).map_err(
                |why| {
                    work.error.get_or_insert(why);
                    webpki::Error::UnknownIssuer
                },
            )
        };
        let usage = match self.purpose {
            Purpose::Server => KeyUsage::server_auth(),
            Purpose::Client => KeyUsage::client_auth(),
        };
        let der = leaf.der[..].into();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(self.now_s as u64));
        let parsed = EndEntityCert::try_from(&der).map_err(refused)?;
        let path = parsed.verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &anchors,
            &intermediates,
            now,
            usage,
            None,
            Some(&restrict),
        );
        path.map(drop).map_err(|error| work.take().error.unwrap_or_else(|| refused(error)))
    }

    /// Selects one intermediate for each step up from the leaf, by issuer name. webpki gets only
    /// these intermediates, so that the remote side cannot choose how much work webpki does.
    fn issuers_of(&self, leaf: &Certificate) -> Vec<&'a Certificate> {
        let mut issuers: Vec<&'a Certificate> = Vec::new();
        while issuers.len() < MAX_WEBPKI_INTERMEDIATES {
            let name = issuers.last().map_or(&leaf.issuer, |it| &it.issuer);
            match self.intermediates.iter().find(|it| it.subject == *name) {
                Some(issuer) if issuers.iter().all(|it| it.subject != *name) => {
                    issuers.push(issuer);
                }
                Some(_) | None => break,
            }
        }
        issuers
    }

    /// Searches for a chain by Go's rules, as the fallback after webpki.
    ///
    /// Chains are built from the trusted certificates downwards. The key, names and constraints of
    /// an intermediate, which the remote side chooses, thus cause no work until the intermediate's
    /// own signature has been verified.
    fn search(&self, leaf: &'a Certificate, work: &mut Work) -> Result<(), String> {
        let all: Vec<&Certificate> =
            self.trusted.iter().chain([leaf]).chain(self.intermediates).collect();
        for root in 0..self.trusted.len() {
            if self.extend(&all, &mut vec![root], work)? {
                return Ok(());
            }
        }
        Err(work.error.take().unwrap_or_else(|| about(leaf, "is signed by an unknown authority")))
    }

    /// Whether `path`, a list of positions in `all` that starts at a trusted certificate, can be
    /// extended to a valid chain that ends at the leaf. Fails if a work limit is exceeded.
    fn extend(
        &self,
        all: &[&Certificate],
        path: &mut Vec<usize>,
        work: &mut Work,
    ) -> Result<bool, String> {
        let at = *path.last().expect("a path begins with its root");
        let leaf = self.trusted.len();
        if at == leaf {
            let chain: Vec<&Certificate> = path.iter().rev().map(|&at| all[at]).collect();
            let result = self.validate(&chain, work);
            work.check()?;
            let Err(why) = result else { return Ok(true) };
            work.error.get_or_insert(why);
            return Ok(false);
        }
        for next in (leaf..all.len()).filter(|&next| all[next].issuer == all[at].subject) {
            if path.iter().any(|&known| all[known].der == all[next].der) {
                continue;
            }
            work.steps += 1;
            work.check()?;
            let has_signed = *work.signatures.entry((at, next)).or_insert_with(|| {
                has_signed(all[at], all[next]).unwrap_or_else(|why| {
                    work.error.get_or_insert(why);
                    false
                })
            });
            path.push(next);
            if has_signed && self.extend(all, path, work)? {
                return Ok(true);
            }
            path.pop();
        }
        Ok(false)
    }

    /// Validates a chain from a leaf to a trusted certificate, except for its signatures and the
    /// checks on the leaf alone.
    fn validate(&self, chain: &[&Certificate], work: &mut Work) -> Result<(), String> {
        let root = chain.len() - 1;
        for at in 1..=root {
            chain[at - 1]
                .algorithm
                .as_ref()
                .map_err(|name| about(chain[at - 1], &format!("is signed with {name}")))?;
            self.check_issuer(chain[at], at == root, &chain[..at], work)?;
        }
        match chain[..root].iter().find(|it| it.extensions.requires_policy) {
            Some(it) => Err(about(
                it,
                "has policy constraints (requireExplicitPolicy), which are not supported",
            )),
            None => Ok(()),
        }
    }

    /// Runs the checks that apply to every certificate of a chain: critical extensions and validity
    /// period.
    fn check(&self, certificate: &Certificate) -> Result<(), String> {
        let fail = |why: &str| Err(about(certificate, why));
        if let Some(id) = &certificate.extensions.unhandled {
            return fail(&format!("has the unknown critical extension {id}"));
        }
        if self.now_s < *certificate.valid_s.start() {
            return fail("is not valid yet");
        }
        if self.now_s > *certificate.valid_s.end() {
            return fail("has expired");
        }
        Ok(())
    }

    /// Runs the checks on a leaf that Java has and Go lacks.
    fn check_as_java(&self, leaf: &Certificate) -> Result<(), String> {
        if leaf.extensions.may_sign == Some(false) {
            return Err(about(leaf, "has a key usage that lacks digitalSignature"));
        }
        self.check_purpose(leaf, leaf.extensions.netscape_purposes)
            .map_err(|_| about(leaf, "has a Netscape certificate type for another purpose"))
    }

    /// Checks the `purposes` of a certificate: whether it is for servers, and whether for clients.
    fn check_purpose(
        &self,
        certificate: &Certificate,
        purposes: Option<(bool, bool)>,
    ) -> Result<(), String> {
        let fail = |why: &str| Err(about(certificate, why));
        match (self.purpose, purposes) {
            (Purpose::Server, Some((false, _))) => {
                fail("is not for servers: its extended key usage lacks serverAuth")
            }
            (Purpose::Client, Some((_, false))) => {
                fail("is not for clients: its extended key usage lacks clientAuth")
            }
            _ => Ok(()),
        }
    }

    /// Checks that `issuer` may certify `chain`, the certificates below it, leaf first.
    fn check_issuer(
        &self,
        issuer: &Certificate,
        is_trusted: bool,
        chain: &[&Certificate],
        work: &mut Work,
    ) -> Result<(), String> {
        let says = &issuer.extensions;
        let fail = |why: &str| Err(about(issuer, why));
        // A version 1 certificate has no CA flag. It counts as a CA only if the operator trusts it
        // directly.
        let is_ca = says.is_ca.unwrap_or(is_trusted && !issuer.is_version_3);
        if !is_ca || says.may_sign_certificates == Some(false) {
            return fail("has signed another certificate, but is not a CA");
        }
        if says.max_intermediates.is_some_and(|max| chain.len() - 1 > max as usize) {
            return fail("allows fewer intermediate CAs than the chain has");
        }
        let mut names = chain.iter().flat_map(|below| &below.extensions.names);
        work.comparisons += names.clone().count() * (says.permitted.len() + says.excluded.len());
        work.check()?;
        if let Some(name) = names.find(|name| !name.is_allowed(&says.permitted, &says.excluded)) {
            return fail(&format!("has name constraints that forbid {name:?}"));
        }
        if self.follows_java {
            return if is_trusted { Ok(()) } else { self.check(issuer) };
        }
        self.check(issuer)?;
        self.check_purpose(issuer, says.purposes)
    }
}

impl Certificate {
    /// Whether two CAs have the same key, or one has issued the other. Somebody who trusts one of
    /// them may then accept the certificates that the other issues.
    pub fn is_related_to(&self, other: &Certificate) -> bool {
        // A signature that cannot be checked may be valid.
        let has_issued = |issuer: &Certificate, child: &Certificate| {
            child.issuer == issuer.subject && has_signed(issuer, child) != Ok(false)
        };
        self.key == other.key || has_issued(self, other) || has_issued(other, self)
    }
}

fn has_signed(issuer: &Certificate, child: &Certificate) -> Result<bool, String> {
    let algorithm =
        child.algorithm.as_ref().map_err(|name| about(child, &format!("is signed with {name}")))?;
    let key =
        issuer.key.as_ref().map_err(|why| about(issuer, &format!("cannot be used: {why}")))?;
    Ok(key.has_signed(*algorithm, &child.signed, &child.signature))
}

fn about(certificate: &Certificate, what: &str) -> String {
    format!("the certificate {:?} {what}", certificate.shown)
}

#[cfg(test)]
mod tests;
