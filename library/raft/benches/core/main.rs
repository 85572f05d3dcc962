//! Measures the combined cost of committing entries in the Raft cores of three nodes, with 1, 64
//! and 1,024 entries in flight: `cargo bench -p tenure-raft --bench core`.

mod three_nodes;

use bytes::Bytes;
use divan::Bencher;
use divan::counter::ItemsCount;

fn main() {
    divan::main();
}

#[divan::bench(args = [1, 64, 1024])]
fn commit(bencher: Bencher<'_, '_>, in_flight: usize) {
    let mut nodes = three_nodes::Tenure::new();
    bencher
        .counter(ItemsCount::new(in_flight))
        .with_inputs(|| vec![Bytes::from_static(&[b'x'; 128]); in_flight])
        .bench_local_values(|commands| nodes.commit(commands));
}
