//! Fuzzes the reader of etcd's database snapshots, which an operator may have obtained from
//! anywhere.
#![no_main]

use std::convert::Infallible;
use std::sync::LazyLock;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use tenure_bolt::{Bucket, File, read};
use tenure_fuzz::edited;

static VALID: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let pair =
        |number: u32| (Bytes::copy_from_slice(&number.to_be_bytes()), Bytes::from_static(&[7; 40]));
    let bucket = |name, count| Bucket::new(name, move || (0..count).map(pair));
    let mut bytes = Vec::new();
    let Ok(()) = File::new(vec![bucket("key", 300), bucket("meta", 3)]).write(|piece| {
        bytes.extend_from_slice(&piece);
        Ok::<_, Infallible>(())
    });
    bytes
});

/// Recomputes the checksums of the two meta pages of a bbolt file.
fn seal(file: &mut [u8]) {
    for meta in file.chunks_mut(4096).take(2).filter(|page| page.len() >= 80) {
        let hash = meta[16..72].iter().fold(0xcbf2_9ce4_8422_2325, |hash, &byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
        });
        meta[72..80].copy_from_slice(&u64::to_le_bytes(hash));
    }
}

fuzz_target!(|edits: &[u8]| {
    let mut file = edited(&VALID, edits);
    seal(&mut file);
    let file = Bytes::from(file);
    for bucket in ["key", "meta"] {
        let _ = read(&file, bucket, |_, _| ());
    }
});
