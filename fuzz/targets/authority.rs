//! Fuzzes the masking of `:authority` in the frames of an HTTP/2 client, which runs before h2
//! parses them.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../server/etcd/src/grpc/authority/masker.rs"]
mod masker;

fuzz_target!(|bytes: &[u8]| {
    let Some((&chunk_bytes, frames)) = bytes.split_first() else { return };
    let masked = |chunk_bytes: usize| {
        let mut masker = masker::Masker::default();
        let mut data = [masker::PREFACE, frames].concat();
        data.chunks_mut(chunk_bytes).for_each(|chunk| masker.mask(chunk));
        data
    };
    assert_eq!(
        masked(usize::from(chunk_bytes) + 1),
        masked(usize::MAX),
        "how the bytes arrive makes no difference"
    );
});
