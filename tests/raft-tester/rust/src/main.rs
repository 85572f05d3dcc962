//! Raft libraries in Rust, as programs for `tenure lab test`. The argument selects the library.
#![forbid(unsafe_code)]

mod protocol;
mod raft_io_node;
mod store;
mod tenure_node;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    match std::env::args().nth(1).as_deref() {
        Some("tenure-raft") => Ok(protocol::serve::<tenure_node::Server>()?),
        Some("raft-io") => Ok(protocol::serve::<raft_io_node::Server>()?),
        _ => Err("usage: tenure-raft-adapters tenure-raft|raft-io".into()),
    }
}
