//! The handshake on a connection between members, as far as a proxy needs it: which member sends
//! it.
//!
//! It is parsed here without the members' own code, which would bring in Raft, the log and the
//! store: a length (32 bits, big-endian), and a protobuf message of
//! `library/peer/proto/peer.proto`.

use prost::Message;

/// The length before each frame.
const LENGTH_BYTES: usize = 4;
/// No handshake is longer.
const MAX_BYTES: usize = 4 << 10;

/// A frame with a handshake.
#[derive(Clone, PartialEq, Message)]
struct Frame {
    #[prost(message, optional, tag = "1")]
    handshake: Option<Handshake>,
}

/// The first message of a member.
#[derive(Clone, PartialEq, Message)]
struct Handshake {
    /// The addresses of the member.
    #[prost(string, repeated, tag = "7")]
    peer_urls: Vec<String>,
}

/// The length of the frame, including the length field, if there are enough bytes to know it;
/// `None` also if it is too long for a handshake.
fn len_bytes(received: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*received.first_chunk::<LENGTH_BYTES>()?) as usize;
    (length <= MAX_BYTES).then_some(LENGTH_BYTES + length)
}

/// Whether more bytes are needed to know which member sends the handshake, or that it is not one.
pub(crate) fn is_cut_off(received: &[u8]) -> bool {
    received.len() < LENGTH_BYTES || len_bytes(received).is_some_and(|len| received.len() < len)
}

/// The addresses of the member that sends the handshake.
pub(crate) fn peer_urls(received: &[u8]) -> Option<Vec<String>> {
    let frame = received.get(LENGTH_BYTES..len_bytes(received)?)?;
    Some(Frame::decode(frame).ok()?.handshake?.peer_urls)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The handshake frame of a member with this address.
    pub(crate) fn hello(peer_url: String) -> Vec<u8> {
        let frame =
            Frame { handshake: Some(Handshake { peer_urls: vec![peer_url] }) }.encode_to_vec();
        [&(frame.len() as u32).to_be_bytes()[..], &frame].concat()
    }

    #[test]
    fn peer_urls_are_parsed_only_from_a_complete_hello_frame() {
        let hello = hello("http://h:1".into());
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
