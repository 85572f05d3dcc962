//! The certificates of one cluster: a CA, and one certificate for all members and clients.

use std::error::Error;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// The name of the file with the CA's certificate.
pub(super) const CA_FILE: &str = "ca.pem";
/// The name of the file with the members' key and certificate.
pub(super) const IDENTITY_FILE: &str = "identity.pem";

/// Writes both files to `directory`, with a certificate that is valid for `hosts`. Returns the
/// configuration of a client.
pub(super) fn create(directory: &Path, hosts: Vec<String>) -> Result<ClientConfig, Box<dyn Error>> {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "tenure bench");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(hosts)?.signed_by(&key, &ca)?;

    fs::write(directory.join(CA_FILE), ca.pem())?;
    let path = directory.join(IDENTITY_FILE);
    let mut identity = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    write!(identity, "{}{}", key.serialize_pem(), certificate.pem())?;

    let mut roots = RootCertStore::empty();
    roots.add(ca.der().clone())?;
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = aws_lc_rs::default_provider().into();
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    Ok(config.with_client_auth_cert(vec![certificate.der().clone()], key.into())?)
}
