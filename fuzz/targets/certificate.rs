//! Fuzzes the parser of a client's or a member's certificate, and the matching of its host names.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tenure_tls::{Certificate, ecdsa};

fuzz_target!(|bytes: &[u8]| {
    let _ = ecdsa::to_fixed(bytes, 66);
    let Ok(certificate) = Certificate::parse(bytes) else { return };
    for host in [certificate.common_name().unwrap_or_default(), "a.example.org", "127.0.0.1", "::1"]
    {
        let _ = certificate.is_for(host);
    }
});
