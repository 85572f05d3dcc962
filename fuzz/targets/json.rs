//! Fuzzes the JSON gateway's conversion of a request body to a protobuf message.
#![no_main]

use std::sync::LazyLock;

use libfuzzer_sys::fuzz_target;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};

#[path = "../../server/etcd/src/http/gateway/object.rs"]
mod object;

static INPUTS: LazyLock<Vec<MessageDescriptor>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(tenure_api::DESCRIPTORS).expect("descriptors");
    pool.services()
        .flat_map(|service| service.methods().map(|method| method.input()).collect::<Vec<_>>())
        .collect()
});

// The first byte selects the gRPC method; the JSON objects follow.
fuzz_target!(|bytes: &[u8]| {
    let Some((&call, mut text)) = bytes.split_first() else { return };
    let input = &INPUTS[usize::from(call) % INPUTS.len()];
    while let Some(length) = object::Scan::default().object_end(text) {
        let (object, rest) = text.split_at(length);
        if let Ok(frame) = object::to_message(input.clone(), object) {
            let length = u32::from_be_bytes(frame[1..5].try_into().expect("four bytes"));
            assert_eq!(length as usize, frame.len() - 5);
            DynamicMessage::decode(input.clone(), &frame[5..]).expect("what was encoded");
        }
        text = rest;
    }
});
