//! Parses just enough of the handshake between members for a proxy to identify the sender.
//!
//! The handshake is a length (32 bits, big-endian), followed by a protobuf message of
//! `library/peer/proto/peer.proto`. This module has its own parser, because the members' code would
//! bring in Raft, the log and the store as dependencies.

use prost::Message;

/// The size of the length prefix of each frame.
const LENGTH_BYTES: usize = 4;
/// The maximum size of a handshake.
const MAX_BYTES: usize = 4 << 10;

/// A peer frame, reduced to its handshake field.
#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(message, optional, tag = "1")]
    handshake: Option<Handshake>,
}

/// The first message that a member sends on a connection, reduced to the fields that a proxy
/// needs.
#[derive(Clone, PartialEq, Message)]
struct Handshake {
    /// The sender's peer URLs.
    #[prost(string, repeated, tag = "7")]
    peer_urls: Vec<String>,
    #[prost(bool, tag = "15")]
    is_request: bool,
}

/// Returns the length of the first frame, including its length prefix. Returns `None` if the prefix
/// is incomplete, or if the frame is too long for a handshake.
fn len_bytes(received: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*received.first_chunk::<LENGTH_BYTES>()?) as usize;
    (length <= MAX_BYTES).then_some(LENGTH_BYTES + length)
}

/// Whether `received` may be an incomplete handshake, so that more bytes must be read.
pub(crate) fn is_cut_off(received: &[u8]) -> bool {
    received.len() < LENGTH_BYTES || len_bytes(received).is_some_and(|len| received.len() < len)
}

/// Returns the sender's peer URLs, if `received` begins with a complete handshake.
pub(crate) fn peer_urls(received: &[u8]) -> Option<Vec<String>> {
    Some(parse(received)?.peer_urls)
}

/// Whether `received` begins with the handshake of a member that asks to receive messages.
pub(crate) fn is_request(received: &[u8]) -> bool {
    parse(received).is_some_and(|handshake| handshake.is_request)
}

fn parse(received: &[u8]) -> Option<Handshake> {
    Frame::decode(received.get(LENGTH_BYTES..len_bytes(received)?)?).ok()?.handshake
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns the handshake frame of a member with this peer URL.
    pub(crate) fn hello(peer_url: String, is_request: bool) -> Vec<u8> {
        let frame = Frame { handshake: Some(Handshake { peer_urls: vec![peer_url], is_request }) }
            .encode_to_vec();
        [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
    }

    #[test]
    fn peer_urls_are_parsed_only_from_a_complete_hello_frame() {
        let hello = hello("http://h:1".into(), false);
        for len in 0..hello.len() {
            assert!(is_cut_off(&hello[..len]), "{len} bytes");
            assert_eq!(peer_urls(&hello[..len]), None, "{len} bytes");
        }
        let more = [&hello[..], b"more"].concat();
        for whole in [hello, more] {
            assert!(!is_cut_off(&whole));
            assert_eq!(peer_urls(&whole), Some(vec!["http://h:1".to_owned()]));
        }
    }

    #[test]
    fn garbage_is_not_treated_as_an_incomplete_hello() {
        for garbage in [&b"GET / HTTP/1.1"[..], &[0, 0, 0, 0], &[0, 0, 0, 2, 0xff, 0xff]] {
            assert!(!is_cut_off(garbage));
            assert_eq!(peer_urls(garbage), None);
        }
    }
}
