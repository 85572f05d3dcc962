//! Detects changes of the TLS files, and generates self-signed certificates.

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

/// The file name of a self-signed certificate. This name and `KEY_FILE` are the same as in etcd.
const CERT_FILE: &str = "cert.pem";
const KEY_FILE: &str = "key.pem";

/// File metadata that changes when the file is modified or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The file's `ctime`, in seconds and nanoseconds. `mtime` is not enough, because `cp -p` and
    /// reproducible builds preserve it.
    changed: (i64, i64),
    length: u64,
    inode: u64,
}

/// Returns the metadata (ctime, length and inode) of each configured TLS file, by which changes are
/// detected. The element for a missing file is `None`.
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

/// Loads the self-signed certificate from `directory`. If there is no valid one, generates a
/// certificate for `hosts`, and tries to store it in `directory`.
pub(super) fn self_signed(
    hosts: Vec<String>,
    directory: Option<&Path>,
) -> Result<Arc<CertifiedKey>, TlsError> {
    if let Some(Ok(kept)) =
        directory.map(|it| tenure_tls::identity(&it.join(CERT_FILE), &it.join(KEY_FILE)))
    {
        return Ok(kept);
    }
    let invalid = |error: &dyn Display| {
        TlsError::from_setting("a self-signed certificate", &error.to_string())
    };
    let mut parameters = CertificateParams::new(hosts).map_err(|error| invalid(&error))?;
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::OrganizationName, "tenure");
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().map_err(|error| invalid(&error))?;
    let certificate = parameters.self_signed(&key).map_err(|error| invalid(&error))?;
    // A failure to store the certificate is not fatal: a member must be able to start on a full
    // disk.
    if let Some(directory) = directory
        && let Err(error) = keep(directory, certificate.der(), &key.serialize_der())
    {
        tracing::warn!(
            directory = %directory.display(),
            %error,
            "cannot write the self-signed certificate"
        );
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
