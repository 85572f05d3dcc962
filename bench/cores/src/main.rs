//! `cores CORE IN_FLIGHT ENTRIES`: three nodes in one thread replicate `ENTRIES` entries of 128
//! bytes, `IN_FLIGHT` at a time. Messages are delivered and writes complete instantly, so only the
//! Raft core does any work. `bench/run cores` counts the instructions.

mod raft_rs;
#[path = "../../../library/raft/benches/core/three_nodes.rs"]
mod tenure;

use bytes::Bytes;

const COMMAND: &[u8] = &[b'x'; 128];

/// Three Raft nodes and the messages in flight between them.
trait Cluster {
    /// Proposes the commands at the leader, all at once, and returns when all nodes have applied
    /// them.
    fn commit(&mut self, commands: Vec<Bytes>);
}

impl Cluster for tenure::Tenure {
    fn commit(&mut self, commands: Vec<Bytes>) {
        tenure::Tenure::commit(self, commands);
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [core, in_flight, entries] = arguments.as_slice() else {
        panic!("cores CORE IN_FLIGHT ENTRIES");
    };
    let in_flight: usize = in_flight.parse().expect("a number");
    let entries: usize = entries.parse().expect("a number");
    let mut cluster: Box<dyn Cluster> = match core.as_str() {
        "tenure" => Box::new(tenure::Tenure::new()),
        "raft-rs" => Box::new(raft_rs::RaftRs::new()),
        other => panic!("no core {other}"),
    };
    let command = Bytes::from_static(COMMAND);
    for _ in 0..entries / in_flight {
        cluster.commit(vec![command.clone(); in_flight]);
    }
}
