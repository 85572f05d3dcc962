//! When the files have changed, and a certificate for a port that has no files.

use std::fmt::Display;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use tenure_tls::TlsError;

use super::settings::TlsSettings;

/// Tells whether a file has changed, or another one has taken its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    /// `ctime`, in seconds and nanoseconds. `cp -p` and reproducible builds keep the time of modification.
    changed: (i64, i64),
    length: u64,
    inode: u64,
}

/// The stamps of all files; none for one that is missing.
pub(super) fn stamps(settings: &TlsSettings) -> Vec<Option<Stamp>> {
    let stamp = |file: &Path| {
        let data = fs::metadata(file).ok()?;
        Some(Stamp { changed: (data.ctime(), data.ctime_nsec()), length: data.len(), inode: data.ino() })
    };
    settings.files().map(stamp).collect()
}

/// A new self-signed certificate. It is kept in memory alone: nobody can verify it, so none needs to last.
pub(super) fn self_signed(hosts: Vec<String>) -> Result<Arc<CertifiedKey>, TlsError> {
    let invalid = |error: &dyn Display| TlsError::of_setting("a self-signed certificate", &error.to_string());
    let mut parameters = CertificateParams::new(hosts).map_err(|error| invalid(&error))?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "tenure");
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(|error| invalid(&error))?;
    let certificate = parameters.self_signed(&key).map_err(|error| invalid(&error))?;
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let key = tenure_tls::provider().key_provider.load_private_key(key).map_err(|error| invalid(&error))?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
}
