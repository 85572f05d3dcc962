//! When the files have changed, and a certificate for a port that has no files.

use std::fmt::Display;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use tenure_tls::TlsError;

use crate::tls_settings::TlsSettings;

/// The names that etcd gives a self-signed certificate and its key.
const CERT_FILE: &str = "cert.pem";
const KEY_FILE: &str = "key.pem";

/// Tells whether a file has changed, or another one has taken its name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    /// `ctime`, in seconds and nanoseconds. `cp -p` and reproducible builds keep the time of
    /// modification.
    changed: (i64, i64),
    length: u64,
    inode: u64,
}

/// The stamps of all files; none for one that is missing.
pub(super) fn stamps(settings: &TlsSettings) -> Vec<Option<Stamp>> {
    let stamp = |file: &Path| {
        let data = fs::metadata(file).ok()?;
        Some(Stamp {
            changed: (data.ctime(), data.ctime_nsec()),
            length: data.len(),
            inode: data.ino(),
        })
    };
    settings.files().map(stamp).collect()
}

/// A self-signed certificate: the one in the directory, or else a new one.
pub(super) fn self_signed(
    hosts: Vec<String>,
    directory: Option<&Path>,
) -> Result<Arc<CertifiedKey>, TlsError> {
    if let Some(Ok(kept)) =
        directory.map(|it| tenure_tls::identity(&it.join(CERT_FILE), &it.join(KEY_FILE)))
    {
        return Ok(kept);
    }
    let invalid =
        |error: &dyn Display| TlsError::of_setting("a self-signed certificate", &error.to_string());
    let mut parameters = CertificateParams::new(hosts).map_err(|error| invalid(&error))?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "tenure");
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(|error| invalid(&error))?;
    let certificate = parameters.self_signed(&key).map_err(|error| invalid(&error))?;
    // A member must start on a full disk too.
    if let Some(directory) = directory
        && let Err(error) = keep(directory, certificate.der(), &key.serialize_der())
    {
        tracing::warn!(directory = %directory.display(), %error, "cannot write the self-signed certificate");
    }
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    let key = tenure_tls::provider()
        .key_provider
        .load_private_key(key)
        .map_err(|error| invalid(&error))?;
    Ok(Arc::new(CertifiedKey::new(vec![certificate.der().clone()], key)))
}

fn keep(directory: &Path, certificate: &[u8], key: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    for (name, label, der) in
        [(KEY_FILE, "PRIVATE KEY", key), (CERT_FILE, "CERTIFICATE", certificate)]
    {
        let mut file = File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(directory.join(name))?;
        file.write_all(tenure_tls::to_pem(label, der).as_bytes())?;
    }
    Ok(())
}
