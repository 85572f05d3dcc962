//! Encodes responses and watch events as frames.

use bytes::{BufMut, Bytes};
use tenure_kv::zookeeper::{Response, serve_deferred};
use tenure_store::znodes::{AclEntry, Code, EventType, Node, Scheme, Session};

use super::jute::{put_acl_entry, put_bytes, put_frame, put_list, put_nullable, put_stat};
use super::opcode;
use super::request::Tag;

/// The approximate size of the parts in which a long response is encoded while the client reads it.
/// A whole list or multi-read may be larger than the memory budget for clients.
const PART_BYTES: usize = 256 << 10;

/// Appends the response to a handshake. If `session` is `None`, the response says that the client's
/// session has expired.
pub(crate) fn put_handshake(
    session: Option<Session>,
    is_read_only: Option<bool>,
    out: &mut Vec<u8>,
) {
    put_frame(out, |out| {
        out.put_i32(0);
        out.put_u32(session.map_or(0, |session| session.timeout_ms));
        out.put_i64(session.map_or(0, |session| session.id));
        put_bytes(&session.and_then(|session| session.password).unwrap_or_default(), out);
        out.extend(is_read_only.map(u8::from));
    });
}

pub(crate) fn put_event(zxid: i64, event: EventType, path: &[u8], out: &mut Vec<u8>) {
    const SYNC_CONNECTED: i32 = 3;
    put_frame(out, |out| {
        put_header(-1, zxid, None, out);
        out.put_i32(event as i32);
        out.put_i32(SYNC_CONNECTED);
        put_bytes(path, out);
    });
}

/// An encoder for one response, which produces a long response in several parts.
pub(crate) struct Encoder {
    tag: Tag,
    zxid: i64,
    result: Result<Response, Code>,
    position: Position,
}

/// The point at which encoding resumes in a long response that is encoded piece by piece.
#[derive(Clone, Default)]
struct Position {
    /// The index of the next result of a multi.
    result: usize,
    /// The next name to encode, if encoding has paused inside a list of znode names.
    name: Option<Bytes>,
}

impl Encoder {
    pub(crate) fn new(tag: Tag, zxid: i64, result: Result<Response, Code>) -> Encoder {
        Encoder { zxid: tag.zxid.unwrap_or(zxid), tag, result, position: Position::default() }
    }

    /// Whether the response has reads that must be [served](Self::serve_deferred) first.
    pub(crate) fn is_deferred(&self) -> bool {
        matches!(self.result, Ok(Response::Deferred(_)))
    }

    /// Serves the deferred reads of the response, if it has any. That may take long.
    pub(crate) fn serve_deferred(self) -> Encoder {
        let Ok(Response::Deferred(deferred)) = self.result else { return self };
        Encoder { result: serve_deferred(*deferred), ..self }
    }

    /// Appends the whole frame and returns `true` if the response is no longer than about
    /// `PART_BYTES`. Otherwise appends nothing and returns `false`.
    pub(crate) fn put_short(&self, out: &mut Vec<u8>) -> bool {
        let start = out.len();
        let mut is_complete = false;
        put_frame(out, |out| {
            put_header(self.tag.xid, self.zxid, self.result.as_ref().err().copied(), out);
            is_complete = self.put_part(&mut Position::default(), out);
        });
        if !is_complete {
            out.truncate(start);
        }
        is_complete
    }

    /// Appends the length and the header of the frame. This is slow, because it encodes and
    /// discards the whole response to compute the length.
    pub(crate) fn put_start(&mut self, out: &mut Vec<u8>) {
        let mut position = Position::default();
        let mut part = Vec::new();
        let mut length = 0_i32;
        let mut is_complete = false;
        let error = self.result.as_ref().err().copied();
        put_header(self.tag.xid, self.zxid, error, &mut part);
        while !is_complete {
            is_complete = self.put_part(&mut position, &mut part);
            let Some(sum) = length.checked_add_unsigned(part.len() as u32) else {
                self.result = Err(Code::MarshallingError);
                return self.put_start(out);
            };
            length = sum;
            part.clear();
        }
        out.put_i32(length);
        put_header(self.tag.xid, self.zxid, error, out);
    }

    /// Appends roughly the next `PART_BYTES` of the response, and returns whether the response is
    /// now complete. Call this after [`Encoder::put_start`].
    pub(crate) fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        let mut position = std::mem::take(&mut self.position);
        let is_complete = self.put_part(&mut position, out);
        self.position = position;
        is_complete
    }

    fn put_part(&self, position: &mut Position, out: &mut Vec<u8>) -> bool {
        let Tag { opcode, opcodes, body, .. } = &self.tag;
        let end = out.len() + PART_BYTES;
        let is_complete = match &self.result {
            Ok(Response::Results(results)) => put_results(opcodes, results, position, end, out),
            Ok(Response::Aborted(failed, code)) => {
                let later = std::iter::repeat(Code::RuntimeInconsistency as i32);
                for error in std::iter::repeat_n(0, *failed)
                    .chain([*code as i32])
                    .chain(later)
                    .take(opcodes.len())
                {
                    put_error(error, out);
                }
                put_multi_header(-1, true, -1, out);
                true
            }
            Ok(response) => put_body(*opcode, response, &mut position.name, end, out),
            // The Java client ignores this error code, and detects the failure by a null token in
            // the body.
            Err(_) if *opcode == opcode::SASL => true,
            Err(_) => return true,
        };
        if is_complete {
            out.extend_from_slice(body);
        }
        is_complete
    }
}

fn put_header(xid: i32, zxid: i64, error: Option<Code>, out: &mut Vec<u8>) {
    out.put_i32(xid);
    out.put_i64(zxid);
    out.put_i32(error.map_or(0, |code| code as i32));
}

pub(crate) fn put_multi_header(opcode: i32, is_end: bool, error: i32, out: &mut Vec<u8>) {
    out.put_i32(opcode);
    out.put_u8(is_end.into());
    out.put_i32(error);
}

fn put_error(error: i32, out: &mut Vec<u8>) {
    put_multi_header(opcode::ERROR, false, error, out);
    out.put_i32(error);
}

/// Appends the results of a multi, starting at `position`. Stops soon after `out` has reached the
/// length `end`, and returns whether all results are encoded.
fn put_results(
    opcodes: &[i32],
    results: &[Result<Response, Code>],
    position: &mut Position,
    end: usize,
    out: &mut Vec<u8>,
) -> bool {
    for (&opcode, result) in opcodes.iter().zip(results).skip(position.result) {
        match result {
            _ if out.len() > end => return false,
            Ok(response) => {
                if position.name.is_none() {
                    put_multi_header(opcode, false, 0, out);
                }
                if !put_body(opcode, response, &mut position.name, end, out) {
                    return false;
                }
            }
            Err(code) => put_error(*code as i32, out),
        }
        position.result += 1;
    }
    put_multi_header(-1, true, -1, out);
    true
}

/// Appends the body of one result, resuming a list at the name `next`. Stops soon after `out` has
/// reached the length `end`, and returns whether the body is complete.
fn put_body(
    opcode: i32,
    response: &Response,
    next: &mut Option<Bytes>,
    end: usize,
    out: &mut Vec<u8>,
) -> bool {
    match response {
        Response::Node(node) => put_node(opcode, node, out),
        Response::MaskedAcl(node) => {
            put_list(node.acl(), out, |entry, out| {
                let user = entry.id.split(|&byte| byte == b':').next().unwrap_or_default();
                let masked = [user, b":x"].concat();
                put_acl_entry(
                    if entry.scheme == Scheme::Digest {
                        AclEntry { id: &masked, ..entry }
                    } else {
                        entry
                    },
                    out,
                );
            });
            put_stat(&node.stat(), out);
        }
        Response::Children(tree, node) => {
            if next.is_none() {
                out.put_i32(node.stat().num_children);
            }
            if !put_names(
                tree.children_from(node, &next.take().unwrap_or_default()),
                next,
                end,
                out,
            ) {
                return false;
            }
            if opcode == opcode::GET_CHILDREN2 {
                put_stat(&node.stat(), out);
            }
        }
        Response::Descendants(tree, node) => out.put_i32(tree.descendant_count(node) as i32),
        Response::Ephemerals(tree, session, prefix) => {
            let paths = |first| {
                tree.ephemerals_from(*session, first).take_while(|path| path.starts_with(prefix))
            };
            if next.is_none() {
                out.put_i32(paths(prefix.clone()).count() as i32);
            }
            let first = next.take().unwrap_or_else(|| prefix.clone());
            return put_names(paths(first).map(|path| &path[..]), next, end, out);
        }
        Response::Deferred(_) => unreachable!("the reads are served before they are encoded"),
        Response::Empty | Response::Results(_) | Response::Aborted(..) => {}
    }
    true
}

/// Appends znode names until `out` exceeds the length `end`. Returns whether all are encoded, and
/// otherwise stores the first remaining name in `next`.
fn put_names<'a>(
    names: impl Iterator<Item = &'a [u8]>,
    next: &mut Option<Bytes>,
    end: usize,
    out: &mut Vec<u8>,
) -> bool {
    for name in names {
        if out.len() > end {
            *next = Some(Bytes::copy_from_slice(name));
            return false;
        }
        put_bytes(name, out);
    }
    true
}

/// Returns the length of the frame with which a getData or an exists returns `node`.
pub(crate) fn node_frame_bytes(opcode: i32, node: &Node) -> usize {
    const HEADER_BYTES: usize = 16;
    const STAT_BYTES: usize = 68;
    let data_bytes =
        if opcode == opcode::GET_DATA { 4 + node.data().map_or(0, <[u8]>::len) } else { 0 };
    HEADER_BYTES + data_bytes + STAT_BYTES
}

fn put_node(opcode: i32, node: &Node, out: &mut Vec<u8>) {
    match opcode {
        opcode::CREATE => return put_bytes(node.path(), out),
        opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
            put_bytes(node.path(), out);
        }
        opcode::GET_DATA => put_nullable(node.data(), out),
        opcode::GET_ACL => put_list(node.acl(), out, put_acl_entry),
        _ => {}
    }
    put_stat(&node.stat(), out);
}
