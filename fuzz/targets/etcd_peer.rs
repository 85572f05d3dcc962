//! Fuzzes the decoding of an etcd member's message stream, and the translation of the entries and
//! snapshots in it.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use tenure_migrate::format::members::{Members, V2Store};
use tenure_migrate::next_message;
use tenure_migrate::translate::{Rules, meaning, translate};

fuzz_target!(|bytes: &[u8]| {
    let framed = [&(bytes.len() as u64).to_be_bytes()[..], bytes].concat();
    for mut stream in [BytesMut::from(bytes), BytesMut::from(&framed[..])] {
        while let Ok(Some(message)) = next_message(&mut stream) {
            let store = message.snapshot.map(|snapshot| V2Store::decode(&snapshot.data));
            let mut configuration =
                store.map_or_else(Members::default, |store| store.members).configuration();
            let was_valid = configuration.is_empty() || configuration.check().is_ok();
            for entry in &message.entries {
                let rules = Rules::default();
                let _ = meaning(entry, rules)
                    .and_then(|it| translate(entry, it, &mut configuration, rules));
            }
            assert!(!was_valid || configuration.is_empty() || configuration.check().is_ok());
        }
    }
});
