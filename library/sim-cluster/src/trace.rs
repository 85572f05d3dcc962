//! The hash of a run, for comparing two runs.
//!
//! The hash is computed from the observations, not from text, so it does not depend on whether a
//! trace is written.

use std::hash::Hasher;

/// The hasher for the observations of a run. It gives the same result on every platform.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct TraceHash(u64);

impl Hasher for TraceHash {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    fn write_u64(&mut self, fact: u64) {
        const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
        let product = u128::from(self.0 ^ fact ^ MULTIPLIER) * u128::from(MULTIPLIER);
        self.0 = (product as u64 ^ (product >> 64) as u64).rotate_left(23);
    }

    // The size of these types differs between platforms.
    fn write_usize(&mut self, fact: usize) {
        self.write_u64(fact as u64);
    }

    fn write_isize(&mut self, fact: isize) {
        self.write_u64(fact as u64);
    }
}
