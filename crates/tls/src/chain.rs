//! Finds a chain from a certificate to a trusted one (RFC 5280, §6), by the rules of Go's `crypto/x509`.
//!
//! Unlike on the public web, a certificate of version 1 is accepted, a CA may be a server or a client too, and a certificate
//! that is itself trusted needs no issuer. A trusted certificate has to be valid like any other.

use std::collections::{BTreeMap, BTreeSet};

use crate::certificate::Certificate;

/// How many signatures are checked for one chain, as in Go. The other side chooses the intermediates.
const MAX_SIGNATURES: usize = 100;
/// How many links between certificates are followed.
const MAX_STEPS: usize = 1000;
/// How often a name is compared with a constraint, as in Go.
const MAX_COMPARISONS: usize = 250_000;

/// The work that one search has done.
#[derive(Default)]
struct Work {
    steps: usize,
    /// Whether one certificate has signed another, by their positions among the trusted ones, the leaf and the intermediates.
    signatures: BTreeMap<(usize, usize), bool>,
    comparisons: usize,
    /// Why the first chain was given up, if more can be said than that a signature does not match.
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

/// What a certificate is presented for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Purpose {
    Server,
    Client,
}

/// The search for a chain.
pub(crate) struct Search<'a> {
    pub(crate) trusted: &'a [Certificate],
    pub(crate) intermediates: &'a [Certificate],
    pub(crate) purpose: Purpose,
    /// In seconds since 1970.
    pub(crate) now_s: i64,
}

impl<'a> Search<'a> {
    /// Succeeds if there is a valid chain. The error is a sentence.
    pub(crate) fn verify(&self, leaf: &'a Certificate) -> Result<(), String> {
        self.check(leaf)?;
        if self.trusted.iter().any(|trusted| trusted.der == leaf.der) {
            return Ok(());
        }
        self.search(leaf, &mut Work::default())
    }

    /// Builds chains from the trusted certificates down. So the key, the names and the constraints of an intermediate, which the other
    /// side chooses, cause no work until its own signature has been verified.
    fn search(&self, leaf: &'a Certificate, work: &mut Work) -> Result<(), String> {
        let all: Vec<&Certificate> = self.trusted.iter().chain([leaf]).chain(self.intermediates).collect();
        for root in 0..self.trusted.len() {
            if self.extend(&all, &mut vec![root], work)? {
                return Ok(());
            }
        }
        Err(work.error.take().unwrap_or_else(|| about(leaf, "is signed by an unknown authority")))
    }

    /// Whether a path of positions in `all` leads on to the leaf, in a valid chain. An error is too much work.
    fn extend(&self, all: &[&Certificate], path: &mut Vec<usize>, work: &mut Work) -> Result<bool, String> {
        let (at, leaf) = (*path.last().expect("a path begins with its root"), self.trusted.len());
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

    /// Checks all but the signatures of a chain from a leaf to a trusted certificate.
    fn validate(&self, chain: &[&Certificate], work: &mut Work) -> Result<(), String> {
        let root = chain.len() - 1;
        for at in 1..=root {
            self.check_issuer(chain[at], at == root, &chain[..at], work)?;
        }
        check_policies(&chain[..root])
    }

    /// What holds for every certificate of a chain.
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
        match (self.purpose, certificate.extensions.purposes) {
            (Purpose::Server, Some((false, _))) => {
                fail("is not for servers: its extended key usage lacks serverAuth")
            }
            (Purpose::Client, Some((_, false))) => {
                fail("is not for clients: its extended key usage lacks clientAuth")
            }
            _ => Ok(()),
        }
    }

    /// Whether the issuer of the last certificate of a chain may certify all of it.
    fn check_issuer(
        &self,
        issuer: &Certificate,
        is_trusted: bool,
        chain: &[&Certificate],
        work: &mut Work,
    ) -> Result<(), String> {
        let says = &issuer.extensions;
        let fail = |why: &str| Err(about(issuer, why));
        // Version 1 cannot say that it is a CA. Only the operator can, by trusting it.
        let is_ca = says.is_ca.unwrap_or(is_trusted && !issuer.is_version_3);
        if !is_ca || says.may_sign_certificates == Some(false) {
            return fail("has signed another one, but is not a CA");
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
        self.check(issuer)
    }
}

fn has_signed(issuer: &Certificate, child: &Certificate) -> Result<bool, String> {
    let algorithm =
        child.algorithm.as_ref().map_err(|name| about(child, &format!("is signed with {name}")))?;
    let key = issuer.key.as_ref().map_err(|why| about(issuer, &format!("cannot be used: {why}")))?;
    Ok(key.has_signed(*algorithm, &child.signed, &child.signature))
}

/// If a certificate below the trusted one requires a policy, one must be valid for the whole chain (RFC 5280 §6.1). No policy is
/// preferred, so the last level of that section's tree is enough.
fn check_policies(chain: &[&Certificate]) -> Result<(), String> {
    const ANY: &str = "2.5.29.32.0";
    let mut expected = BTreeSet::from([ANY]);
    // After how many more certificates each restriction applies.
    let (mut explicit, mut mapping, mut any) = (u32::MAX, u32::MAX, u32::MAX);
    let count_down = |left: u32, own: Option<u32>| left.saturating_sub(1).min(own.unwrap_or(u32::MAX));
    for (below, certificate) in chain.iter().enumerate().rev() {
        let says = &certificate.extensions;
        let named = says.policies.iter().map(String::as_str).filter(|&policy| policy != ANY);
        let mut valid: BTreeSet<&str> =
            named.filter(|policy| expected.contains(policy) || expected.contains(ANY)).collect();
        if any > 0 && says.policies.iter().any(|policy| policy == ANY) {
            valid.extend(&expected);
        }
        let was_required = explicit == 0;
        explicit = count_down(explicit, says.requires_policy_after);
        if valid.is_empty() && (was_required || below == 0 && explicit == 0) {
            return Err(about(certificate, "lacks a certificate policy that its chain requires"));
        }
        let mappings = says.policy_mappings.iter().map(|(from, to)| (from.as_str(), to.as_str()));
        if below > 0 && mappings.clone().any(|(from, to)| from == ANY || to == ANY) {
            return Err(about(certificate, "maps anyPolicy"));
        }
        expected = valid
            .iter()
            .copied()
            .filter(|&policy| mappings.clone().all(|(from, _)| from != policy))
            .collect();
        expected.extend(
            mappings
                .filter(|(from, _)| mapping > 0 && (valid.contains(from) || valid.contains(ANY)))
                .map(|(_, to)| to),
        );
        mapping = count_down(mapping, says.inhibits_mapping_after);
        any = count_down(any, says.inhibits_any_policy_after);
    }
    Ok(())
}

fn about(certificate: &Certificate, what: &str) -> String {
    format!("the certificate {:?} {what}", certificate.shown)
}

#[cfg(test)]
mod tests;
