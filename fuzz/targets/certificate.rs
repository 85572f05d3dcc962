//! The names in the certificate of a client or a member.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../crates/server/src/tls/names.rs"]
mod names;

fuzz_target!(|bytes: &[u8]| {
    let certificate = bytes.into();
    let name = names::common_name(&certificate).unwrap_or_default();
    for host in [&name, "a.example.org", "127.0.0.1", "::1"] {
        let _ = names::is_for(&certificate, host);
    }
});
