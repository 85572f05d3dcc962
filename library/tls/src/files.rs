//! Loads certificates, keys and revocation lists from files. Each error names the file that is at
//! fault.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::pem::{self, Block};
use crate::{Certificate, PublicKey, TlsError, provider};

/// Reads the whole file. Fails if it cannot be read, with an error that names the file.
pub fn read(file: &Path) -> Result<Vec<u8>, TlsError> {
    fs::read(file).map_err(|error| TlsError::new(file, &error))
}

/// Reads the PEM blocks of a file. Text around the blocks, in any encoding, is ignored.
fn blocks(file: &Path) -> Result<Vec<Block>, TlsError> {
    Ok(pem::blocks(&String::from_utf8_lossy(&read(file)?)))
}

/// Reads all PEM certificates in a file. Fails if there is none.
pub(crate) fn certificates(file: &Path) -> Result<Vec<Certificate>, TlsError> {
    // This includes `X509 CERTIFICATE` and `TRUSTED CERTIFICATE`. As in etcd, a certificate with
    // trust settings is invalid.
    let is_certificate = |block: &Block| block.label.ends_with("CERTIFICATE");
    let blocks = blocks(file)?.into_iter().filter(is_certificate);
    let all: Result<Vec<_>, _> = blocks.map(|block| Certificate::parse(&block.contents)).collect();
    let all = all.map_err(|why| TlsError::new(file, &why))?;
    if all.is_empty() {
        Err(TlsError::new(file, &"there is no PEM certificate in it"))
    } else {
        Ok(all)
    }
}

/// Reads the first private key in a PEM file, and returns it with its public key. Fails if that key
/// is encrypted or of an unsupported type.
pub fn read_private_key(file: &Path) -> Result<(Arc<dyn SigningKey>, PublicKey), TlsError> {
    let text = String::from_utf8_lossy(&read(file)?).into_owned();
    let block = pem::blocks(&text).into_iter().find(|block| block.label.ends_with("PRIVATE KEY"));
    let block = block.ok_or_else(|| TlsError::new(file, &"there is no PEM private key in it"))?;
    let why = if text.contains("Proc-Type: 4,ENCRYPTED") || block.label.starts_with("ENCRYPTED") {
        "the key in it is encrypted with a password"
    } else {
        "invalid or unsupported key: expected RSA (two primes, 2048 to 8192 bits), P-256, P-384, \
         P-521 or Ed25519"
    };
    let key = load_private_key(&block.contents).ok_or_else(|| TlsError::new(file, &why))?;
    let public = PublicKey::parse(&key.public_key().expect("all our keys have one"));
    Ok((key, public.map_err(|why| TlsError::new(file, &why))?))
}

/// Loads a key in DER. As in Go, it may be PKCS #8, PKCS #1 or SEC 1, whatever its PEM label says.
fn load_private_key(der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let forms = [
        PrivateKeyDer::Pkcs8(der.into()),
        PrivateKeyDer::Pkcs1(der.into()),
        PrivateKeyDer::Sec1(der.into()),
    ];
    forms.iter().find_map(|form| provider().key_provider.load_private_key(form.clone_key()).ok())
}

/// Reads the first public key in a PEM file, which may be a bare key or the key of a certificate.
///
/// # Errors
///
/// Fails if the file cannot be read or has no public key, or if the first key is invalid.
pub fn read_public_key(file: &Path) -> Result<PublicKey, TlsError> {
    let parse = |block: &Block| match block.label.as_str() {
        "CERTIFICATE" => {
            Some(Certificate::parse(&block.contents).and_then(|certificate| certificate.key))
        }
        "PUBLIC KEY" | "RSA PUBLIC KEY" => Some(
            PublicKey::parse(&block.contents)
                .or_else(|why| PublicKey::from_pkcs1(&block.contents).map_err(|_| why)),
        ),
        _ => None,
    };
    let key = blocks(file)?.iter().find_map(parse);
    key.unwrap_or_else(|| Err("there is no PEM public key in it".to_owned()))
        .map_err(|why| TlsError::new(file, &why))
}

/// Loads a certificate with its intermediates, and its private key, from PEM files. Fails if the
/// key does not match the first certificate.
pub fn identity(certificate_file: &Path, key_file: &Path) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = certificates(certificate_file)?;
    let certified = chain[0].key.as_ref().map_err(|why| TlsError::new(certificate_file, why))?;
    let (key, public) = read_private_key(key_file)?;
    if public != *certified {
        let why = format!(
            "the key does not match the first certificate in {}",
            certificate_file.display()
        );
        return Err(TlsError::new(key_file, &why));
    }
    Ok(Arc::new(CertifiedKey::new(
        chain.into_iter().map(|certificate| certificate.der.into()).collect(),
        key,
    )))
}

/// Reads a file with one or more revocation lists, in DER or PEM, and returns the [serial
/// numbers](Certificate::serial_number) of all revoked certificates.
///
/// # Errors
///
/// Fails if the file cannot be read, has no list, or has an invalid one.
pub fn revoked_serial_numbers(file: &Path) -> Result<BTreeSet<Vec<u8>>, TlsError> {
    /// Whether `bytes` begin like a CRL in DER: with a SEQUENCE whose length is in the long form,
    /// since a CRL includes a signature. Text never contains these bytes.
    const fn begins_der(bytes: &[u8]) -> bool {
        matches!(bytes, [0x30, 0x81..=0x84, ..])
    }
    let bytes = read(file)?;
    let invalid = || TlsError::new(file, &"it is not a valid certificate revocation list");
    let mut numbers = BTreeSet::new();
    let mut count = 0;
    // Returns the length of the list at the start of `der`.
    let mut add = |der: &[u8]| {
        let (rest, list) = CertificateRevocationList::from_der(der).map_err(|_| invalid())?;
        numbers
            .extend(list.iter_revoked_certificates().map(|revoked| revoked.raw_serial().to_vec()));
        count += 1;
        Ok::<_, TlsError>(der.len() - rest.len())
    };
    // Skipping a list would admit revoked certificates, so any concatenation of DER and PEM is
    // parsed.
    let mut text = Vec::new();
    let mut rest = &bytes[..];
    while let Some(&byte) = rest.first() {
        let len = if begins_der(rest) { add(rest)? } else { 1 };
        text.push(if len == 1 { byte } else { b'\n' });
        rest = &rest[len..];
    }
    let text = String::from_utf8_lossy(&text).replace("-----BEGIN ", "\n-----BEGIN ");
    let lists: Vec<_> =
        pem::blocks(&text).into_iter().filter(|block| block.label == "X509 CRL").collect();
    lists.iter().try_for_each(|list| add(&list.contents).map(drop))?;
    if count == 0 || lists.len() < text.matches("-----BEGIN X509 CRL").count() {
        return Err(invalid());
    }
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that a `TRUSTED CERTIFICATE` block (from `openssl x509 -trustout`) is loaded even
    /// next to an encrypted key (from `openssl pkcs12`), as in etcd 3.7.3. Loading the key itself
    /// fails with an error that mentions the password.
    #[test]
    fn trusted_certificate_label_and_adjacent_encrypted_key_are_accepted() {
        let der =
            rcgen::generate_simple_self_signed([]).expect("a certificate").cert.der().to_vec();
        let file = tempfile::NamedTempFile::new().expect("a file");
        let text = pem::to_pem("TRUSTED CERTIFICATE", &der)
            + &pem::to_pem("ENCRYPTED PRIVATE KEY", b"key");
        fs::write(&file, text).expect("a file");
        assert_eq!(certificates(file.path()).expect("it is valid")[0].der, der);
        assert!(
            read_private_key(file.path())
                .is_err_and(|error| error.to_string().contains("with a password"))
        );
    }
}
