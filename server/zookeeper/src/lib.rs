//! The ZooKeeper front end of [`tenure_service`]: the client protocol of ZooKeeper 3.10,
//! authentication and the four-letter words. The crate also has a small [`Client`], and the
//! [`import`] of ZooKeeper's files.
//!
//! The front end only translates. [`tenure_store::znodes`] decides what a request does, and
//! [`tenure_kv::zookeeper`] decides when it runs. The simulator runs both of those.
//!
//! This crate does not know about etcd's API, keys, flags or the data directory.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod auth;
mod client;
mod digest;
pub mod import;
mod import_port;
mod jaas;
mod kerberos;
mod options;
mod permission;
mod server;
pub mod site;
mod wire;

pub use client::{Client, ClientError};
pub use digest::DigestAlgorithm;
pub use jaas::{JaasError, JaasFile};
pub use kerberos::{Kerberos, KerberosError, Keytab, NameRules, ShortNames};
pub use options::{Address, ClientAuth, DEFAULT_WORDS, Options, super_digest, x509_subject};
pub use permission::Permission;
pub use server::{Bind, Listeners, Ports, WORDS, advertise, serve};
pub use tenure_store::znodes::{Code, Rehearsal, Scheme, Stat, is_own_session, is_valid_path};

/// Decodes a request from arbitrary bytes, for the fuzzer. Returns `None` if the frame has no
/// complete header.
#[doc(hidden)]
pub fn decode_for_fuzzing(frame: &bytes::Bytes) -> Option<tenure_kv::zookeeper::Request> {
    let mut auth = auth::Auth::new(std::sync::Arc::new(Options::default()), None, &[]);
    auth.add(b"digest", b"user:password").ok()?;
    wire::request::decode(frame, &mut auth, &|_| true).map(|decoded| decoded.request)
}
