//! Converts Java's key stores and trust stores to PEM.
//!
//! The libraries for JKS, PKCS#12 and encrypted keys add some 60 crates, so they are behind the
//! feature `key-stores`, which the released binary has.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

const CERTIFICATE: &str = "CERTIFICATE";
const PRIVATE_KEY: &str = "PRIVATE KEY";

/// The entries of a key store, as PEM.
#[derive(Default)]
pub(super) struct KeyStore {
    /// The private keys, each with its chain of certificates.
    keys: Vec<(String, Vec<String>)>,
    /// The certificates that belong to no key.
    trusted: Vec<String>,
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(48).map(|chunk| BASE64_STANDARD.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// Returns the label and the content of each block of a PEM file.
fn blocks(text: &str) -> Option<Vec<(&str, Vec<u8>)>> {
    let blocks = text.split("-----BEGIN ").skip(1).map(|block| {
        let (label, rest) = block.split_once("-----")?;
        let encoded: String = rest.split_once("-----END ")?.0.split_whitespace().collect();
        Some((label, BASE64_STANDARD.decode(encoded).ok()?))
    });
    blocks.collect()
}

impl KeyStore {
    /// Reads a store in the format JKS, PKCS#12 or PEM, which is recognized by its content.
    pub(super) fn parse(bytes: &[u8], password: &str) -> Result<KeyStore, String> {
        match std::str::from_utf8(bytes) {
            Ok(text) if text.contains("-----BEGIN ") => KeyStore::from_pem(text, password),
            _ => libraries::parse(bytes, password),
        }
    }

    fn from_pem(text: &str, password: &str) -> Result<KeyStore, String> {
        let mut certificates = Vec::new();
        let mut key = None;
        for (label, der) in blocks(text).ok_or("a PEM block is malformed")? {
            match label {
                CERTIFICATE => certificates.push(pem(label, &der)),
                "ENCRYPTED PRIVATE KEY" if key.is_none() => {
                    key = Some(pem(PRIVATE_KEY, &libraries::decrypt(&der, password)?));
                }
                _ if label.ends_with(PRIVATE_KEY) && key.is_none() => key = Some(pem(label, &der)),
                _ => {}
            }
        }
        let keys = key.map(|key| (key, certificates.clone())).into_iter().collect();
        Ok(KeyStore { keys, trusted: certificates })
    }

    /// Returns the only private key, and its chain of certificates.
    pub(super) fn identity(&self) -> Result<(String, String), String> {
        match &self.keys[..] {
            [(_, chain)] if chain.is_empty() => Err("the key has no certificate".to_owned()),
            [(key, chain)] => Ok((key.clone(), chain.concat())),
            keys => Err(format!("expected one private key, and found {}", keys.len())),
        }
    }

    /// Returns the certificates that Java trusts, which include the first of each key's chain.
    pub(super) fn authorities(&self) -> Result<String, String> {
        let own = self.keys.iter().filter_map(|(_, chain)| chain.first());
        let own = own.filter(|certificate| !self.trusted.contains(certificate));
        let all: String = self.trusted.iter().chain(own).map(String::as_str).collect();
        if all.is_empty() { Err("there is no trusted certificate".to_owned()) } else { Ok(all) }
    }
}

#[cfg(feature = "key-stores")]
mod libraries {
    use p12_keystore::{KeyStoreEntry, Pkcs12ImportPolicy};

    use super::{CERTIFICATE, KeyStore, PRIVATE_KEY, pem};

    const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

    pub(super) fn parse(bytes: &[u8], password: &str) -> Result<KeyStore, String> {
        if bytes.starts_with(&JKS_MAGIC) {
            parse_jks(bytes, password)
                .map_err(|error| format!("cannot read it as JKS with its password: {error}"))
        } else {
            parse_pkcs12(bytes, password)
                .map_err(|error| format!("cannot read it as PKCS#12 with its password: {error}"))
        }
    }

    fn parse_jks(bytes: &[u8], password: &str) -> Result<KeyStore, jks::KeyStoreError> {
        // The library takes each byte for a character.
        let latin1: Vec<u8> = password.chars().map(|it| it.try_into().unwrap_or(b'?')).collect();
        let mut file = jks::KeyStore::new();
        file.load(bytes, &latin1)?;
        let mut aliases = file.aliases();
        aliases.sort_unstable();
        let mut store = KeyStore::default();
        for alias in aliases {
            if file.is_private_key_entry(&alias) {
                let entry = file.get_private_key_entry(&alias, &latin1)?;
                let chain = entry.certificate_chain.iter().map(|it| pem(CERTIFICATE, &it.content));
                store.keys.push((pem(PRIVATE_KEY, &entry.private_key), chain.collect()));
            } else {
                let entry = file.get_trusted_certificate_entry(&alias)?;
                store.trusted.push(pem(CERTIFICATE, &entry.certificate.content));
            }
        }
        Ok(store)
    }

    fn parse_pkcs12(bytes: &[u8], password: &str) -> Result<KeyStore, p12_keystore::error::Error> {
        // Like Java, this policy trusts only the certificates that are marked as trusted.
        let file =
            p12_keystore::KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Strict)?;
        let mut store = KeyStore::default();
        for (_, entry) in file.entries() {
            match entry {
                KeyStoreEntry::PrivateKeyChain(entry) => {
                    let chain = entry.certs().iter().map(|it| pem(CERTIFICATE, it.as_der()));
                    store.keys.push((pem(PRIVATE_KEY, entry.key().as_der()), chain.collect()));
                }
                KeyStoreEntry::Certificate(it) => store.trusted.push(pem(CERTIFICATE, it.as_der())),
                KeyStoreEntry::Secret(_) => {}
            }
        }
        Ok(store)
    }

    pub(super) fn decrypt(der: &[u8], password: &str) -> Result<Vec<u8>, String> {
        let key =
            pkcs8::EncryptedPrivateKeyInfoRef::try_from(der).and_then(|it| it.decrypt(password));
        key.map(|key| key.as_bytes().to_vec()).map_err(|error| {
            format!("cannot decrypt the key with its password ({error}); `openssl pkey` may")
        })
    }
}

#[cfg(not(feature = "key-stores"))]
mod libraries {
    use super::KeyStore;

    const MISSING: &str = "this build reads only unencrypted PEM: use a released binary, or build \
                           with `--features key-stores`";

    pub(super) fn parse(_: &[u8], _: &str) -> Result<KeyStore, String> {
        Err(MISSING.to_owned())
    }

    pub(super) fn decrypt(_: &[u8], _: &str) -> Result<Vec<u8>, String> {
        Err(MISSING.to_owned())
    }
}
