//! Fuzzes the reader of etcd's WAL segments with arbitrary bytes, with an edited valid segment, and
//! with an arbitrary entry that has a valid checksum.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use tenure_fuzz::edited;
use tenure_migrate::format::raftpb::{Entry, HardState};
use tenure_migrate::format::snap;
use tenure_migrate::format::wal::{Metadata, Reader, Record, encode_segment};
use tenure_migrate::translate::{Rules, meaning};

fuzz_target!(|bytes: &[u8]| {
    let data = Bytes::copy_from_slice(bytes);
    let _ = snap::decode(data.clone());
    let written = [
        Record::Metadata(Metadata { member_id: 1, cluster_id: 2 }),
        Record::Entry(Entry { kind: (bytes.len() % 2) as i32, term: 2, index: 3, data }),
        Record::State(HardState { term: 2, vote: 1, commit: 3 }),
    ];
    let valid = encode_segment(&written);
    for segment in [bytes, &edited(&valid, bytes), &valid] {
        let mut records = Vec::new();
        let _ =
            Reader::default().read_segment(&mut &segment[..], &mut |record| records.push(record));
        assert!(segment != valid || records == written);
        for record in records {
            if let Record::Entry(entry) = record {
                let _ = meaning(&entry, Rules::default());
            }
        }
    }
});
