//! Fuzzes the import of ZooKeeper's snapshots and logs, with arbitrary bytes and with arbitrary
//! content that has a valid checksum.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use tenure_zookeeper::import::Database;

fn checksum(bytes: &[u8]) -> [u8; 8] {
    u64::from(adler2::adler32_slice(bytes)).to_be_bytes()
}

fuzz_target!(|bytes: &[u8]| {
    let mut snapshot = [b"ZKSN\0\0\0\x02", bytes].concat();
    snapshot.extend([&checksum(&snapshot)[..], b"\0\0\0\x01/"].concat());
    let mut database = Database::from_snapshot(&snapshot.into(), 0).unwrap_or_default();
    let header = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
    let mut log = header.to_vec();
    for (zxid, body) in (1_u64..).zip(bytes.split(|&byte| byte == 0xfe)) {
        let record = [&[0; 12][..], &zxid.to_be_bytes(), &[0; 8], body].concat();
        log.extend(
            [&checksum(&record)[..], &(record.len() as u32).to_be_bytes(), &record, b"B"].concat(),
        );
    }
    for log in [log, [header, bytes].concat()] {
        let _ = database.replay(Bytes::from(log));
    }
    let _ = database.verify();
});
