//! A parsed X.509 certificate (RFC 5280), with the fields that Go's `crypto/x509` verifies. The
//! input is untrusted.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{
    FromDer, GeneralName, GeneralSubtree, ParsedExtension, X509Certificate, X509Extension,
    X509Version,
};

use crate::names::{Constraint, Name};
use crate::public_key::{Algorithm, PublicKey};
use crate::subject::{self, Charset};

/// An X.509 certificate of version 1 or 3.
#[derive(Clone, Debug)]
pub struct Certificate {
    pub(crate) der: Vec<u8>,
    /// The DER of the part that the signature covers (`TBSCertificate`).
    pub(crate) signed: Vec<u8>,
    pub(crate) signature: Vec<u8>,
    /// The algorithm of the certificate's signature, or `Err` with a description if the algorithm
    /// is not accepted. An `Err` is harmless in a trusted certificate, whose own signature is never
    /// verified.
    pub(crate) algorithm: Result<Algorithm, String>,
    pub(crate) issuer: Vec<u8>,
    pub(crate) subject: Vec<u8>,
    /// The subject as text, for messages.
    pub(crate) shown: String,
    pub(crate) key: Result<PublicKey, String>,
    /// The validity period, in seconds since 1970.
    pub(crate) valid_s: RangeInclusive<i64>,
    pub(crate) is_version_3: bool,
    pub(crate) extensions: Extensions,
    serial_number: Vec<u8>,
    common_name: Option<String>,
}

/// The contents of the X.509 extensions that verification uses. A missing extension leaves its
/// fields at their defaults.
#[derive(Clone, Debug, Default)]
pub(crate) struct Extensions {
    /// The CA flag of the basic constraints, or `None` if that extension is missing.
    pub(crate) is_ca: Option<bool>,
    pub(crate) max_intermediates: Option<u32>,
    pub(crate) may_sign_certificates: Option<bool>,
    /// Whether the key usage allows the signature of a handshake. Only Java checks this.
    pub(crate) may_sign: Option<bool>,
    /// Like `purposes`, from Netscape's certificate type. Only Java checks this.
    pub(crate) netscape_purposes: Option<(bool, bool)>,
    /// Whether the extended key usage allows server authentication, and whether it allows client
    /// authentication. `None` allows both.
    pub(crate) purposes: Option<(bool, bool)>,
    pub(crate) names: Vec<Name>,
    pub(crate) permitted: Vec<Constraint>,
    pub(crate) excluded: Vec<Constraint>,
    /// Whether the policy constraints require an explicit policy.
    pub(crate) requires_policy: bool,
    /// The OID of a critical extension that is not understood.
    pub(crate) unhandled: Option<String>,
}

impl Certificate {
    /// Parses a certificate in DER. Fails with a human-readable message if it is malformed or
    /// unsupported.
    pub fn parse(der: &[u8]) -> Result<Certificate, String> {
        let (rest, parsed) = X509Certificate::from_der(der)
            .map_err(|error| format!("it is not a valid certificate ({error})"))?;
        if !rest.is_empty() || parsed.signature_algorithm != parsed.tbs_certificate.signature {
            return Err("it is not a valid certificate".to_owned());
        }
        if parsed.raw_serial().first().is_some_and(|&byte| byte >= 0x80) {
            return Err("the certificate has a negative serial number".to_owned());
        }
        // Of several common names, Go takes the last, which is the most specific:
        // `CN=Users, CN=ann` is ann.
        let last_name = parsed.subject().iter_common_name().last();
        let common_name = last_name.map_or(Ok(None), |name| text(name.attr_value()))?;
        let is_version_3 = parsed.version() == X509Version::V3;
        let validity = parsed.validity();
        Ok(Certificate {
            der: der.to_vec(),
            signed: parsed.tbs_certificate.as_ref().to_vec(),
            signature: parsed.signature_value.data.to_vec(),
            algorithm: Algorithm::from_identifier(&parsed.signature_algorithm),
            issuer: parsed.issuer().as_raw().to_vec(),
            subject: parsed.subject().as_raw().to_vec(),
            shown: parsed.subject().to_string(),
            key: PublicKey::from_info(parsed.public_key()),
            valid_s: validity.not_before.timestamp()..=validity.not_after.timestamp(),
            is_version_3,
            extensions: Extensions::parse(if is_version_3 { parsed.extensions() } else { &[] })?,
            serial_number: parsed.raw_serial().to_vec(),
            common_name,
        })
    }

    /// The subject in the form of RFC 2253, as Java 25 writes it: `CN=ann,O=Example`. ZooKeeper
    /// uses it as the client's identity.
    pub fn distinguished_name(&self) -> String {
        subject::format(&self.subject, Charset::OfType)
    }

    /// The subject as Java 17 writes it, which decodes every type of string as UTF-8. It differs
    /// from [`Certificate::distinguished_name`] for a `BMPString`, and for a `TeletexString` that
    /// is not ASCII. Bytes that are not UTF-8 become U+FFFD, so subjects may share this name.
    pub fn legacy_distinguished_name(&self) -> String {
        subject::format(&self.subject, Charset::Utf8)
    }

    /// The common name of the subject, which etcd uses as the user name.
    pub fn common_name(&self) -> Option<&str> {
        self.common_name.as_deref()
    }

    /// The validity period, from `notBefore` to `notAfter`, in seconds since 1970.
    pub fn validity_s(&self) -> RangeInclusive<i64> {
        self.valid_s.clone()
    }

    /// The serial number, as the content of a DER integer.
    pub fn serial_number(&self) -> &[u8] {
        &self.serial_number
    }

    /// The DNS names among the subject alternative names, including wildcards.
    pub fn dns_names(&self) -> impl Iterator<Item = &str> {
        self.extensions
            .names
            .iter()
            .filter_map(|name| if let Name::Dns(name) = name { Some(&**name) } else { None })
    }

    /// The IP addresses among the subject alternative names.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.extensions
            .names
            .iter()
            .filter_map(|name| if let Name::Ip(ip) = name { Some(*ip) } else { None })
    }

    /// Whether a subject alternative name matches this host name or IP address. The common name is
    /// ignored.
    pub fn is_for(&self, host: &str) -> bool {
        self.extensions.names.iter().any(|name| name.matches(host))
    }

    /// Like [`Certificate::is_for`], but as in ZooKeeper the common name counts if there is neither
    /// a DNS name nor an IP address among the alternative names.
    pub fn is_for_with_common_name(&self, host: &str) -> bool {
        if self.dns_names().next().is_some() || self.addresses().next().is_some() {
            return self.is_for(host);
        }
        self.common_name().is_some_and(|name| {
            name.parse().map_or_else(|_| Name::Dns(name.to_owned()), Name::Ip).matches(host)
        })
    }

    /// Whether the subject is also the issuer.
    pub fn is_self_issued(&self) -> bool {
        self.subject == self.issuer
    }

    /// Checks that signatures of this certificate's key can be verified.
    ///
    /// # Errors
    ///
    /// Fails with a human-readable message if the key is of an unsupported type or size.
    pub fn check_key(&self) -> Result<(), String> {
        let about = |why| format!("the certificate {:?} cannot be used: {why}", self.shown);
        self.key.as_ref().map(drop).map_err(about)
    }
}

/// Decodes a directory string (RFC 5280, §4.1.2.4) according to its ASN.1 type. Returns `None`
/// for the types that Java accepts and Go does not, which therefore name no etcd user.
fn text(value: &Any<'_>) -> Result<Option<String>, String> {
    let bytes = value.data;
    let text = match value.tag() {
        Tag::Utf8String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::PrintableString | Tag::Ia5String | Tag::NumericString if bytes.is_ascii() => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString if bytes.len().is_multiple_of(2) => {
            let units = bytes.strip_suffix(&[0, 0]).unwrap_or(bytes).chunks(2);
            units.map(|unit| char::from_u32(u32::from(unit[0]) << 8 | u32::from(unit[1]))).collect()
        }
        Tag::GeneralString | Tag::UniversalString | Tag::VisibleString => return Ok(None),
        _ => None,
    };
    text.map(Some).ok_or_else(|| "the certificate's common name is not valid text".to_owned())
}

impl Extensions {
    fn parse(all: &[X509Extension<'_>]) -> Result<Extensions, String> {
        let mut found = Extensions::default();
        let mut seen = BTreeSet::new();
        for extension in all {
            let id = extension.oid.to_id_string();
            let invalid = || format!("the certificate's extension {id} is invalid or repeated");
            let is_understood =
                found.take(&id, extension.parsed_extension()).ok_or_else(invalid)?;
            if !seen.insert(id.clone()) {
                return Err(invalid());
            }
            if extension.critical && !is_understood {
                found.unhandled = Some(id);
            }
        }
        Ok(found)
    }

    /// Records the extension with the OID `id`. Returns whether all of it was understood, or `None`
    /// if it is invalid.
    fn take(&mut self, id: &str, extension: &ParsedExtension<'_>) -> Option<bool> {
        /// The OIDs of the extensions that restrict a certificate, and so must be parsable: key
        /// usage, alternative names, basic constraints, name constraints, policy constraints and
        /// extended key usage.
        const RESTRICTING: [&str; 6] =
            ["2.5.29.15", "2.5.29.17", "2.5.29.19", "2.5.29.30", "2.5.29.36", "2.5.29.37"];
        match extension {
            ParsedExtension::BasicConstraints(it) => {
                (self.is_ca, self.max_intermediates) = (Some(it.ca), it.path_len_constraint);
            }
            ParsedExtension::KeyUsage(it) => {
                self.may_sign_certificates = (it.flags != 0).then(|| it.key_cert_sign());
                self.may_sign = Some(it.digital_signature());
            }
            ParsedExtension::NSCertType(it) => {
                self.netscape_purposes = Some((it.ssl_server(), it.ssl_client()));
                return Some(false);
            }
            ParsedExtension::ExtendedKeyUsage(it) => {
                let known = [
                    it.any,
                    it.server_auth,
                    it.client_auth,
                    it.code_signing,
                    it.email_protection,
                    it.time_stamping,
                    it.ocsp_signing,
                ];
                // As in Go, an empty list restricts nothing.
                let restricts = known.contains(&true) || !it.other.is_empty();
                self.purposes =
                    restricts.then_some((it.any || it.server_auth, it.any || it.client_auth));
            }
            ParsedExtension::SubjectAlternativeName(it) => {
                for name in &it.general_names {
                    self.names.extend(alternative_name(name).ok()?);
                }
                return Some(!self.names.is_empty());
            }
            ParsedExtension::NameConstraints(it) => {
                let permitted = constraints(it.permitted_subtrees.as_deref(), &mut self.permitted)?;
                return Some(
                    constraints(it.excluded_subtrees.as_deref(), &mut self.excluded)? && permitted,
                );
            }
            ParsedExtension::PolicyConstraints(it) => {
                self.requires_policy = it.require_explicit_policy.is_some();
            }
            ParsedExtension::PolicyMappings(it) => {
                let mut policies = it
                    .mappings
                    .iter()
                    .flat_map(|it| [&it.issuer_domain_policy, &it.subject_domain_policy]);
                // anyPolicy must not be mapped (RFC 5280 §4.2.1.5).
                return policies
                    .all(|policy| policy.to_id_string() != "2.5.29.32.0")
                    .then_some(true);
            }
            // Policies restrict nothing unless one is required (RFC 5280 §6.1).
            ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::InhibitAnyPolicy(_)
            | ParsedExtension::CRLDistributionPoints(_) => {}
            _ => return (!RESTRICTING.contains(&id)).then_some(false),
        }
        Some(true)
    }
}

/// Converts a subject alternative name. Returns `Ok(None)` for a kind of name that is not verified,
/// and `Err` for an invalid name.
fn alternative_name(name: &GeneralName<'_>) -> Result<Option<Name>, ()> {
    Ok(Some(match *name {
        GeneralName::DNSName(name) if name.is_ascii() => Name::Dns(name.to_owned()),
        GeneralName::RFC822Name(name) => Name::Email(name.to_owned()),
        GeneralName::URI(name) => Name::Uri(name.to_owned()),
        GeneralName::IPAddress(bytes) => Name::Ip(address(bytes).ok_or(())?),
        GeneralName::DNSName(_) | GeneralName::Invalid(..) => return Err(()),
        _ => return Ok(None),
    }))
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Adds name constraints to `list`. Returns whether all are of known kinds, or `None` if one is
/// invalid.
fn constraints(
    subtrees: Option<&[GeneralSubtree<'_>]>,
    list: &mut Vec<Constraint>,
) -> Option<bool> {
    let mut are_known = true;
    for subtree in subtrees.unwrap_or_default() {
        match subtree.base {
            GeneralName::DNSName(domain) => list.push(Constraint::Dns(domain.to_owned())),
            GeneralName::RFC822Name(domain) => list.push(Constraint::Email(domain.to_owned())),
            GeneralName::URI(domain) => list.push(Constraint::Uri(domain.to_owned())),
            GeneralName::IPAddress(bytes) => {
                let (network, mask) = bytes.split_at(bytes.len() / 2);
                list.push(Constraint::Ip { network: address(network)?, mask: address(mask)? });
            }
            GeneralName::Invalid(..) => return None,
            _ => are_known = false,
        }
    }
    Some(are_known)
}
