//! Finds the values of `:authority` in the byte stream from an HTTP/2 client, and overwrites them
//! in place (RFC 9113 §4 and §6.2, RFC 7541 §5 and §6).
//!
//! No length on the wire changes. A decoded value never grows, so h2's dynamic table keeps every
//! entry of the client's table, at the same index. Malformed input is left for h2 to reject. This
//! file does not depend on the rest of the server, so that `fuzz/` can include it.

/// The connection preface, which an HTTP/2 client sends first.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// The field name `:authority`, as plain text and Huffman-coded. A client may also refer to the
/// name by index 1 of the static table.
const NAMES: [&[u8]; 2] = [b":authority", b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];

/// An incremental parser of one connection's HTTP/2 frames that overwrites each `:authority` value.
#[derive(Default)]
pub(super) struct Masker {
    position: Position,
    field: Field,
}

/// The parser's position in the HTTP/2 framing.
#[derive(Clone, Copy)]
enum Position {
    Preface {
        seen: usize,
    },
    FrameHeader {
        header: [u8; FRAME_HEADER_BYTES],
        seen: usize,
    },
    PadLength {
        priority: usize,
        payload: usize,
    },
    /// In an HTTP/2 frame's payload. The fields count the bytes that remain of its three sections:
    /// data to skip, the header block fragment, and padding.
    Payload {
        skip: usize,
        block: usize,
        padding: usize,
    },
    NotHttp2,
}

const FRAME_START: Position = Position::FrameHeader { header: [0; FRAME_HEADER_BYTES], seen: 0 };

impl Default for Position {
    fn default() -> Position {
        Position::Preface { seen: 0 }
    }
}

impl Masker {
    /// Parses the next bytes of the connection, and overwrites those that belong to an `:authority`
    /// value.
    pub(super) fn mask(&mut self, mut data: &mut [u8]) {
        while let Some(&byte) = data.first() {
            let (used, next) = match self.position {
                Position::NotHttp2 => return,
                Position::Preface { seen } if seen == PREFACE.len() => (0, FRAME_START),
                Position::Preface { seen } if PREFACE[seen] == byte => {
                    (1, Position::Preface { seen: seen + 1 })
                }
                Position::Preface { .. } => (0, Position::NotHttp2),
                Position::FrameHeader { header, seen: FRAME_HEADER_BYTES } => {
                    (0, payload_of(header))
                }
                Position::FrameHeader { mut header, seen } => {
                    let used = data.len().min(FRAME_HEADER_BYTES - seen);
                    header[seen..seen + used].copy_from_slice(&data[..used]);
                    (used, Position::FrameHeader { header, seen: seen + used })
                }
                Position::PadLength { priority, payload } => {
                    (1, split(payload, priority, byte.into()))
                }
                Position::Payload { skip: 0, block: 0, padding: 0 } => (0, FRAME_START),
                Position::Payload { skip: 0, block: 0, padding } => (0, split(padding, padding, 0)),
                Position::Payload { skip: 0, block, padding } => {
                    let available = data.len().min(block);
                    let used = self.field.advance(&mut data[..available]);
                    (used, Position::Payload { skip: 0, block: block - used, padding })
                }
                Position::Payload { skip, block, padding } => {
                    let used = data.len().min(skip);
                    (used, Position::Payload { skip: skip - used, block, padding })
                }
            };
            self.position = next;
            data = &mut data[used..];
        }
    }
}

fn payload_of([high, middle, low, kind, flags, ..]: [u8; FRAME_HEADER_BYTES]) -> Position {
    let length = u32::from_be_bytes([0, high, middle, low]) as usize;
    let priority = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
    match kind {
        HEADERS if flags & PADDED != 0 && length > 0 => {
            Position::PadLength { priority, payload: length - 1 }
        }
        HEADERS => split(length, priority, 0),
        CONTINUATION => split(length, 0, 0),
        _ => split(length, length, 0),
    }
}

fn split(length: usize, skip: usize, padding: usize) -> Position {
    let skip = skip.min(length);
    let padding = padding.min(length - skip);
    Position::Payload { skip, block: length - skip - padding, padding }
}

/// The parser's position within an HPACK header field.
#[derive(Clone, Copy, Default)]
enum Field {
    #[default]
    Start,
    /// In the continuation bytes of a multi-byte index. `has_value` says whether a literal value
    /// follows.
    Index {
        has_value: bool,
    },
    Length(Kind),
    /// In the continuation bytes of a multi-byte string length.
    LongLength {
        literal: Literal,
        shift: u32,
    },
    Text {
        literal: Literal,
        seen: usize,
    },
}

#[derive(Clone, Copy)]
struct Literal {
    kind: Kind,
    is_huffman: bool,
    length: usize,
}

#[derive(Clone, Copy)]
enum Kind {
    /// A field name. `matches` is true while the bytes so far are a prefix of `:authority`.
    Name {
        matches: bool,
    },
    Value,
    Authority,
}

impl Field {
    /// Consumes at least one byte of a header block, and returns the number of bytes consumed.
    fn advance(&mut self, data: &mut [u8]) -> usize {
        let byte = data[0];
        let mut used = 1;
        let is_high = byte & 0x80 != 0;
        let low = usize::from(byte & 0x7f);
        *self = match *self {
            Field::Start => Field::from_first_byte(byte),
            Field::Index { .. } if is_high => *self,
            Field::Index { has_value: true } => Field::Length(Kind::Value),
            Field::Index { has_value: false } => Field::Start,
            Field::Length(kind) => {
                let literal = Literal { kind, is_huffman: is_high, length: low };
                if low == 0x7f { Field::LongLength { literal, shift: 0 } } else { literal.at(0) }
            }
            Field::LongLength { mut literal, shift } => {
                literal.length = literal.length.saturating_add(low << shift);
                // The shift can be capped, because h2 rejects longer integers.
                if is_high {
                    Field::LongLength { literal, shift: (shift + 7).min(21) }
                } else {
                    literal.at(0)
                }
            }
            Field::Text { mut literal, seen } => {
                used = data.len().min(literal.length - seen);
                literal.process(seen, &mut data[..used]);
                literal.at(seen + used)
            }
        };
        used
    }

    fn from_first_byte(byte: u8) -> Field {
        let (mask, has_value) = match byte {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        match byte & mask {
            index if index == mask => Field::Index { has_value },
            _ if !has_value => Field::Start,
            0 => Field::Length(Kind::Name { matches: true }),
            1 => Field::Length(Kind::Authority),
            _ => Field::Length(Kind::Value),
        }
    }
}

impl Literal {
    /// Returns the parser's position after the first `seen` bytes of this literal.
    fn at(self, seen: usize) -> Field {
        match self.kind {
            _ if seen < self.length => Field::Text { literal: self, seen },
            Kind::Name { matches: true } if seen == self.name().len() => {
                Field::Length(Kind::Authority)
            }
            Kind::Name { .. } => Field::Length(Kind::Value),
            Kind::Value | Kind::Authority => Field::Start,
        }
    }

    fn name(self) -> &'static [u8] {
        NAMES[usize::from(self.is_huffman)]
    }

    fn process(&mut self, offset: usize, bytes: &mut [u8]) {
        let name = self.name();
        match &mut self.kind {
            Kind::Value => {}
            Kind::Name { matches } => {
                *matches &= name.get(offset..offset + bytes.len()) == Some(bytes);
            }
            Kind::Authority if self.is_huffman => {
                for (at, byte) in (offset..).zip(bytes) {
                    *byte = huffman_filler(at, self.length);
                }
            }
            Kind::Authority => bytes.fill(b'~'),
        }
    }
}

/// Returns byte `at` of the placeholder that overwrites a Huffman-coded `:authority` value of
/// `length` bytes.
///
/// The placeholder is the shortest host name whose code has that length: tildes, possibly followed
/// by a `0`. No character that occurs in addresses has a longer code than the tilde's 13 bits (RFC
/// 7541, appendix B).
fn huffman_filler(at: usize, length: usize) -> u8 {
    const TILDE: u16 = 0x1ffd;
    const TILDE_BITS: u64 = 13;
    const ZERO_BITS: u64 = 5;
    let all_bits = (length as u64).saturating_mul(8);
    let tildes_end = all_bits - all_bits % TILDE_BITS;
    // Padding consists of at most seven ones.
    let zero_end = if all_bits - tildes_end > 7 { tildes_end + ZERO_BITS } else { tildes_end };
    (at as u64 * 8..).take(8).fold(0, |byte, bit| {
        let is_one = if bit < tildes_end {
            TILDE >> (TILDE_BITS - 1 - bit % TILDE_BITS) & 1 == 1
        } else {
            bit >= zero_end
        };
        byte << 1 | u8::from(is_one)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt;
    use tokio::time::timeout;

    use super::*;

    const END_HEADERS: u8 = 0x4;
    /// The HPACK encoding of `:method: POST`, `:scheme: http` and `:path: /`.
    const REQUEST: &[u8] = b"\x83\x86\x84";
    const OTHER_FIELD: &[u8] = b"\x40\x01a\x03b,c";

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u32).to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, u8::from(kind != 4)], payload].concat()
    }

    fn literal(is_huffman: bool, bytes: &[u8]) -> Vec<u8> {
        let flag = u8::from(is_huffman) << 7;
        match bytes.len() as u8 {
            short @ ..0x7f => [&[flag | short], bytes].concat(),
            long => [&[flag | 0x7f, long - 0x7f], bytes].concat(),
        }
    }

    /// Sends `frames` to an h2 server, and returns the request's `:authority` if h2 accepts the
    /// request. With `chunk_bytes`, the bytes first pass through a `Masker` in chunks of that size.
    async fn accepted(frames: &[u8], chunk_bytes: Option<usize>) -> Option<String> {
        let mut sent = [PREFACE, &frame(4, 0, &[]), frames].concat();
        if let Some(chunk_bytes) = chunk_bytes {
            let mut masker = Masker::default();
            sent.chunks_mut(chunk_bytes).for_each(|chunk| masker.mask(chunk));
        }
        let (mut client, server) = tokio::io::duplex(1 << 16);
        client.write_all(&sent).await.expect("there is space");
        let mut connection = h2::server::handshake(server).await.ok()?;
        let (request, _) =
            timeout(Duration::from_secs(1), connection.accept()).await.ok()??.ok()?;
        assert_eq!(request.headers()["a"], "b,c");
        Some(request.uri().authority()?.to_string())
    }

    #[tokio::test(start_paused = true)]
    async fn h2_accepts_any_authority_in_any_framing() {
        let names = [
            vec![0x41],
            vec![0x01],
            [&[0x40][..], &literal(false, NAMES[0])].concat(),
            [&[0x10][..], &literal(true, NAMES[1])].concat(),
        ];
        let values = [
            b"#initially=[127.0.0.1:2379]".to_vec(),
            b"[::1]:1,[::1]:2".to_vec(),
            b"/run/a.sock".repeat(20),
        ];
        for (name, value) in
            names.iter().flat_map(|name| values.iter().map(move |value| (name, value)))
        {
            let block = [REQUEST, name, &literal(false, value), OTHER_FIELD].concat();
            let padded = [&[2, 0, 0, 0, 0, 9][..], &block, b"\0\0"].concat();
            for frames in [
                frame(HEADERS, END_HEADERS, &block),
                frame(HEADERS, END_HEADERS | PADDED | PRIORITY, &padded),
                [frame(HEADERS, 0, &block[..9]), frame(CONTINUATION, END_HEADERS, &block[9..])]
                    .concat(),
            ] {
                assert_eq!(accepted(&frames, None).await, None, "h2 refuses it as it is");
                for chunk_bytes in [1, 2, 7, 1000] {
                    assert_eq!(
                        accepted(&frames, Some(chunk_bytes)).await,
                        Some("~".repeat(value.len()))
                    );
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_huffman_coded_authority_does_not_grow() {
        for length in 1..=200_usize {
            // 0xfa is the code of a comma.
            let block =
                [REQUEST, &[0x41], &literal(true, &vec![0xfa; length]), OTHER_FIELD].concat();
            let authority =
                accepted(&frame(HEADERS, END_HEADERS, &block), Some(3)).await.expect("a request");
            assert_eq!(authority.len(), (8 * length - 7).div_ceil(13), "{authority}");
            assert!(!authority.contains(','));
        }
    }

    #[test]
    fn other_headers_frames_and_http1_are_not_masked() {
        let like_authority =
            [&[0x40][..], &literal(false, b":authority2"), &literal(false, b"a,b")].concat();
        let http2 =
            [PREFACE, &frame(0, 0, b"\x41\x03a,b"), &frame(HEADERS, END_HEADERS, &like_authority)]
                .concat();
        for sent in [&http2[..], b"GET /health HTTP/1.1\r\nhost: a:1,b:2\r\n\r\n"] {
            let mut read = sent.to_vec();
            Masker::default().mask(&mut read);
            assert_eq!(read, sent);
        }
    }
}
