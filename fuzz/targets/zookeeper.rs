//! Fuzzes the handling of a ZooKeeper client's frames, each of which has a one-byte length prefix
//! in the input. Requests are decoded, passed through the log's encoding, applied and served.
#![no_main]

use std::sync::Arc;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use tenure_kv::zookeeper::Processor;
use tenure_raft::Time;
use tenure_store::checkpoint::{Reader, Writer};
use tenure_store::znodes::{Connect, TreeCommand};
use tenure_store::{Command, Store};

fn apply(store: &mut Store, processor: &mut Processor<()>, command: TreeCommand) {
    let command = Command::Znodes(command);
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    assert_eq!(Command::decode(&bytes.into()).as_ref(), Ok(&command));
    assert!(store.apply(store.applied_index() + 1, &command).result.is_ok());
    processor.advance(&store.take_outcome(), store.tree().clone());
}

fuzz_target!(|bytes: &[u8]| {
    let mut store = Store::new();
    let mut rest = bytes;
    let mut processor = Processor::new(store.tree().clone(), false);
    processor.enforce_quotas(true);
    let connect =
        Connect { connection: 1, last_zxid: 0, timeout_ms: 4_000, session: 0, password: [1; 16] };
    let command = processor.connect(Time(0), connect, Arc::new([]));
    apply(&mut store, &mut processor, command);
    while let Some((frame, after)) =
        rest.split_first().and_then(|(&length, rest)| rest.split_at_checked(length.into()))
    {
        rest = after;
        if let Some(request) = tenure_zookeeper::decode_for_fuzzing(&Bytes::copy_from_slice(frame))
        {
            processor.push(1, (), request, frame.len());
        }
    }
    while let Some((command, _)) = processor.poll(1, Time(0), 7) {
        apply(&mut store, &mut processor, command);
        processor.take_output(1);
    }
    for time_us in [0, u64::MAX >> 2] {
        store.set_time(time_us);
        apply(&mut store, &mut processor, TreeCommand::Expire { due_us: u64::MAX });
        store.check_invariants();
        let mut reader = Reader::new();
        Writer::new(store.snapshot())
            .try_for_each(|block| reader.push(&block))
            .expect("its own checkpoint");
    }
});
