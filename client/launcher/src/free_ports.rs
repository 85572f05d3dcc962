//! Allocates free TCP ports to tests.
//!
//! Ports are handed out from blocks. A process owns a block for as long as it listens on the
//! block's first port. So no port is given to two tests, even by concurrent test runs, and even
//! while the member that uses it is stopped.

use std::net::TcpListener;
use std::ops::Range;
use std::process;
use std::sync::Mutex;

/// The lowest of the ports that tests use. All of them are below the ephemeral range, so that the
/// operating system cannot assign one to another socket before its test binds it.
const FIRST_PORT: u16 = 20_000;
const BLOCK_PORTS: u16 = 100;
const BLOCKS: u16 = 120;

struct Allocator {
    /// One listener for each block of ports that this allocator has reserved. Listening on a
    /// block's first port keeps other test processes from using the block.
    blocks: Vec<TcpListener>,
    /// The ports that this allocator has reserved and can hand out next.
    left: Range<u16>,
}

fn listen(port: u16) -> Option<TcpListener> {
    TcpListener::bind(("127.0.0.1", port)).ok()
}

impl Allocator {
    const NEW: Allocator = Allocator { blocks: Vec::new(), left: 0..0 };

    /// Allocates `count` consecutive free ports, and returns the first. Ports are reserved in
    /// blocks of `BLOCK_PORTS`. If a new block is needed, the search begins at block number
    /// `first_block` and wraps around.
    fn take(&mut self, count: u16, first_block: u16) -> u16 {
        assert!(count < BLOCK_PORTS, "the ports fit into a block");
        loop {
            if self.left.len() < usize::from(count) {
                let mut firsts = (0..BLOCKS)
                    .map(|step| FIRST_PORT + (first_block + step) % BLOCKS * BLOCK_PORTS);
                let (first, listener) = firsts
                    .find_map(|first| Some((first, listen(first)?)))
                    .expect("a free block of ports");
                self.blocks.push(listener);
                self.left = first + 1..first + BLOCK_PORTS;
            }
            let first = self.left.start;
            self.left.start += count;
            if (first..first + count).all(|port| listen(port).is_some()) {
                return first;
            }
        }
    }
}

/// Allocates `count` consecutive free ports that no other test gets, and returns the first.
pub fn free_ports(count: u16) -> u16 {
    static ALLOCATOR: Mutex<Allocator> = Mutex::new(Allocator::NEW);
    // Vary the first block by process, to avoid ports that members of the previous run may still
    // hold.
    let first_block = (process::id() % u32::from(BLOCKS)) as u16;
    ALLOCATOR.lock().expect("no test has run out of ports").take(count, first_block)
}

#[test]
fn no_port_is_given_out_twice_also_after_the_last_block() {
    let mut allocators = [Allocator::NEW; 2];
    let mut taken = std::collections::BTreeSet::new();
    for (turn, count) in [1, 2, 3, 6, 9, 10].into_iter().cycle().take(120).enumerate() {
        let first = allocators[turn % 2].take(count, BLOCKS - 1);
        assert!(
            (first..first + count).all(|port| taken.insert(port)),
            "{count} ports from {first} on"
        );
    }
}
