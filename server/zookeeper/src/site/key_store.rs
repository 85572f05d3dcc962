//! Converts Java's key stores and trust stores to PEM.
//!
//! The libraries for JKS, PKCS#12 and encrypted keys add some 60 crates, so they are behind the
//! feature `key-stores`, which the released binary has.

use regex_lite::Regex;
use tenure_net::tls::{PemBlock, pem_blocks, to_pem as pem};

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

/// Returns the text of a store, if it is in the format PEM. Comments may have any encoding.
fn pem_text(bytes: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(bytes);
    text.contains("-----BEGIN ").then(|| text.trim_start_matches('\u{feff}').to_owned())
}

/// Returns the certificates in a PEM file.
fn certificates(text: &str) -> Result<Vec<String>, String> {
    let is_certificate = |block: &PemBlock| block.label.ends_with(CERTIFICATE);
    let blocks: Vec<_> = pem_blocks(text).into_iter().filter(is_certificate).collect();
    // ZooKeeper takes a block that begins anywhere in a line, and none with a blank in its body.
    let pattern = r"(?i)-BEGIN\s.*CERTIFICATE[^-]*-+\s+[a-z0-9+/=\r\n]+-+END\s.*CERTIFICATE";
    let count = Regex::new(pattern).expect("it is valid").find_iter(text).count();
    if count != blocks.len() {
        return Err(format!(
            "ZooKeeper finds {count} certificates in it, and a member {}: remove the blocks that \
             are indented, commented out in part, or malformed",
            blocks.len()
        ));
    }
    Ok(blocks.iter().map(|block| pem(CERTIFICATE, first_value(&block.contents))).collect())
}

/// Returns the first value in `der`. Java ignores the settings that follow it in a `TRUSTED
/// CERTIFICATE`.
fn first_value(der: &[u8]) -> &[u8] {
    let len = match *der {
        [_, 0x81, len, ..] => 3 + usize::from(len),
        [_, 0x82, high, low, ..] => 4 + usize::from(u16::from_be_bytes([high, low])),
        _ => der.len(),
    };
    der.get(..len).unwrap_or(der)
}

impl KeyStore {
    /// Returns the only private key of a store, and its chain of certificates. The format (JKS,
    /// PKCS#12 or PEM) is recognized by the content.
    pub(super) fn identity(bytes: &[u8], password: &str) -> Result<(String, String), String> {
        let keys = match pem_text(bytes) {
            Some(text) => {
                Vec::from_iter(KeyStore::pem_key(&text, password)?.zip(Some(certificates(&text)?)))
            }
            None => libraries::parse(bytes, password)?.keys,
        };
        match &keys[..] {
            [(_, chain)] if chain.is_empty() => Err("the key has no certificate".to_owned()),
            [(key, chain)] => Ok((key.clone(), chain.concat())),
            keys => Err(format!("expected one private key, and found {}", keys.len())),
        }
    }

    /// Returns the first private key in a PEM file.
    fn pem_key(text: &str, password: &str) -> Result<Option<String>, String> {
        let block = pem_blocks(text).into_iter().find(|block| block.label.ends_with(PRIVATE_KEY));
        let Some(PemBlock { label, contents }) = block else { return Ok(None) };
        Ok(Some(if label == "ENCRYPTED PRIVATE KEY" {
            pem(PRIVATE_KEY, &libraries::decrypt(&contents, password)?)
        } else {
            pem(&label, &contents)
        }))
    }

    /// Returns the certificates of a store that Java trusts, which include the first of each key's
    /// chain, and whether the store is in the format PEM.
    pub(super) fn authorities(bytes: &[u8], password: &str) -> Result<(String, bool), String> {
        let text = pem_text(bytes);
        let store = match &text {
            Some(text) => KeyStore { trusted: certificates(text)?, ..KeyStore::default() },
            None => libraries::parse(bytes, password)?,
        };
        let own = store.keys.iter().filter_map(|(_, chain)| chain.first());
        let own = own.filter(|certificate| !store.trusted.contains(certificate));
        let all: String = store.trusted.iter().chain(own).map(String::as_str).collect();
        if all.is_empty() {
            return Err("there is no trusted certificate".to_owned());
        }
        Ok((all, text.is_some()))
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
