//! Fuzzes the verification of JWTs. Each input is checked as it is, and also with a valid
//! signature, because the header and the claims are parsed only if the signature is valid.
#![no_main]
#![allow(dead_code, reason = "tokens are only checked")]

use std::sync::LazyLock;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jwt::{Jwt, JwtSettings, SignMethod};
use libfuzzer_sys::fuzz_target;

#[path = "../../server/service/src/auth/jwt/mod.rs"]
mod jwt;
/// A stub of the token cache that stores nothing, so that an input always takes the same code path.
mod cache {
    pub(crate) struct TokenCache<T>(Option<T>);

    impl<T> TokenCache<T> {
        pub(crate) fn new(_idle_time: std::time::Duration) -> Self {
            TokenCache(None)
        }

        pub(crate) fn get(&mut self, _token: &str) -> Option<&mut T> {
            self.0.as_mut()
        }

        pub(crate) fn insert(&mut self, _token: &str, _value: T) {}
    }
}

const SECRET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/service/tests/jwt/secret.pem");

static KEYS: LazyLock<(Jwt, hmac::Key)> = LazyLock::new(|| {
    let method = SignMethod::from_name("HS256").expect("a method");
    let settings = JwtSettings {
        method,
        public_key: None,
        private_key: Some(SECRET.into()),
        ttl: Duration::ZERO,
    };
    let key = hmac::Key::new(hmac::HMAC_SHA256, &std::fs::read(SECRET).expect("a secret"));
    (Jwt::new(&settings).expect("a key"), key)
});

fuzz_target!(|bytes: &[u8]| {
    let (jwt, key) = &*KEYS;
    assert_eq!(jwt.check(&String::from_utf8_lossy(bytes)), None, "a token without the key");
    // Each line of the input becomes one part of the token.
    let parts: Vec<_> =
        bytes.split(|&byte| byte == b'\n').map(|part| URL_SAFE_NO_PAD.encode(part)).collect();
    let signed = parts.join(".");
    let _ = jwt
        .check(&format!("{signed}.{}", URL_SAFE_NO_PAD.encode(hmac::sign(key, signed.as_bytes()))));
});
