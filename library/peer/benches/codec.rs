//! Benchmarks of encoding and decoding `AppendEntries` messages, without a socket:
//! `cargo bench -p tenure-peer`.

use bytes::{Bytes, BytesMut};
use divan::counter::ItemsCount;
use divan::{Bencher, black_box};
use tenure_peer::{FrameDecoder, decode_frame, encode_frame};
use tenure_raft::{
    ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, Message, NodeId, Payload, Term,
};
use tenure_replica::PeerMessage;

/// The message sizes to measure, in entries.
const ENTRIES: [u64; 3] = [1, 64, 1024];
/// The size of an entry's data: about that of a put with a 256-byte value.
const ENTRY_BYTES: usize = 300;

fn main() {
    divan::main();
}

/// Returns an `AppendEntries` message with `count` entries.
fn message(count: u64) -> PeerMessage {
    let entry = |index| Entry {
        id: EntryId::new(Index(index), Term(7)),
        time: ClusterTime(index),
        payload: Payload::Command(Bytes::from_static(&[7; ENTRY_BYTES])),
    };
    let slice = LogSlice::parse(EntryId::ZERO, (1..=count).map(entry).collect())
        .expect("they are contiguous");
    let message = Message::AppendEntries { slice, leader_commit: Index(0) };
    let [from, to] = [1, 2].map(|id| NodeId::new(id).expect("not zero"));
    PeerMessage::Raft(Envelope { from, to, term: Term(7), message })
}

#[divan::bench(args = ENTRIES)]
fn encode(bencher: Bencher<'_, '_>, count: u64) {
    let message = message(count);
    let mut socket = BytesMut::new();
    bencher.counter(ItemsCount::new(count)).bench_local(|| {
        socket.clear();
        encode_frame(black_box(&message), &mut socket).expect("it is short");
    });
}

#[divan::bench(args = ENTRIES)]
fn decode(bencher: Bencher<'_, '_>, count: u64) {
    let mut socket = BytesMut::new();
    encode_frame(&message(count), &mut socket).expect("it is short");
    bencher.counter(ItemsCount::new(count)).bench_local(|| {
        let mut decoder = FrameDecoder::new();
        decoder.accept_messages();
        decoder.push(black_box(&socket));
        let frame = decoder.next_frame().expect("it is short").expect("it is complete");
        decode_frame(frame).expect("it was encoded by us")
    });
}
