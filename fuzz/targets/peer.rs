//! Fuzzes the decoding of frames at the peer port, to which anyone can send bytes.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use tenure_peer::{Frame, FrameDecoder, decode_frame, encode_frame};

fuzz_target!(|bytes: &[u8]| {
    let mut decoder = FrameDecoder::new();
    decoder.push(bytes);
    while let Ok(Some(frame)) = decoder.next_frame() {
        let _ = decode_frame(frame);
    }
    let Ok(Frame::Message(message)) = decode_frame(Bytes::copy_from_slice(bytes)) else { return };
    let mut socket = BytesMut::new();
    if encode_frame(&message, &mut socket).is_ok() {
        assert_eq!(decode_frame(socket.split_off(4).freeze()), Ok(Frame::Message(message)));
    }
});
