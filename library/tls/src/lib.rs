//! Certificates for rustls, and their verification.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod certificate;
mod chain;
pub mod ecdsa;
mod files;
mod names;
mod pem;
mod public_key;
mod subject;
mod verifier;

use std::fmt::Display;
use std::path::Path;

use rustls::crypto::{CryptoProvider, aws_lc_rs};

pub use self::certificate::Certificate;
pub use self::files::{identity, read, read_private_key, read_public_key, revoked_serial_numbers};
pub use self::pem::{Block as PemBlock, blocks as pem_blocks, to_pem};
pub use self::public_key::PublicKey;
pub use self::verifier::{Policy, Verifier, explain_error};

/// The error for an invalid TLS setting or file. The message names the setting or file.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{subject}: {why}")]
pub struct TlsError {
    subject: String,
    why: String,
}

impl TlsError {
    /// Creates an error about `file`.
    pub fn new(file: &Path, why: &dyn Display) -> TlsError {
        TlsError::from_setting(&file.display().to_string(), &why.to_string())
    }

    /// Creates an error about the setting named `subject`.
    pub fn from_setting(subject: &str, why: &str) -> TlsError {
        TlsError { subject: subject.to_owned(), why: why.to_owned() }
    }
}

/// The rustls crypto provider (aws-lc-rs).
pub fn provider() -> CryptoProvider {
    aws_lc_rs::default_provider()
}
