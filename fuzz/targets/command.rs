//! Fuzzes the decoding and execution of commands, which members forward to each other and read from
//! their logs.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use tenure_fuzz::store;
use tenure_store::Command;

fuzz_target!(|bytes: &[u8]| {
    let Ok(command) = Command::decode(&Bytes::copy_from_slice(bytes)) else { return };
    let mut again = Vec::new();
    command.encode(&mut again);
    assert_eq!(Command::decode(&Bytes::from(again)).as_ref(), Ok(&command));
    // Even a command that no member would send must be applied deterministically.
    let mut one = store();
    let mut other = store();
    let index = one.applied_index() + 1;
    let _ = one.apply(index, &command);
    let _ = other.apply(index, &command);
    one.check_invariants();
    assert_eq!(one.state_hash(), other.state_hash());
});
