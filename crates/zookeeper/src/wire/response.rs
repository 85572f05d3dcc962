//! From results and events to frames.

use bytes::BufMut;
use tenure_kv::zookeeper::Response;
use tenure_store::znodes::{AclEntry, Code, EventType, Node, Scheme, Session};

use super::jute::{put_acl_entry, put_bytes, put_frame, put_list, put_nullable, put_stat};
use super::opcode;
use super::request::Tag;

/// A list, or a multi-read, may be larger than the memory for clients. No client accepts a response of this size by default.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// The response to a handshake. Without a session it says that the client's has expired.
pub(crate) fn put_handshake(session: Option<Session>, has_flag: bool, out: &mut Vec<u8>) {
    put_frame(out, |out| {
        out.put_i32(0);
        out.put_u32(session.map_or(0, |session| session.timeout_ms));
        out.put_i64(session.map_or(0, |session| session.id));
        put_bytes(&session.and_then(|session| session.password).unwrap_or_default(), out);
        out.extend(has_flag.then_some(0));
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

pub(crate) fn put_response(tag: &Tag, zxid: i64, result: &Result<Response, Code>, out: &mut Vec<u8>) {
    let (start, zxid) = (out.len(), tag.zxid.unwrap_or(zxid));
    put_frame(out, |out| {
        put_header(tag.xid, zxid, result.as_ref().err().copied(), out);
        match result {
            Ok(Response::Results(results)) => {
                put_results(&tag.opcodes, results, start + MAX_RESPONSE_BYTES, out);
            }
            Ok(Response::Aborted(failed, code)) => {
                let later = std::iter::repeat(Code::RuntimeInconsistency as i32);
                for error in
                    std::iter::repeat_n(0, *failed).chain([*code as i32]).chain(later).take(tag.opcodes.len())
                {
                    put_error(error, out);
                }
                put_multi_header(-1, true, -1, out);
            }
            Ok(response) => put_body(tag.opcode, response, out),
            // Java's client ignores this error code, and learns of the failure from a null token.
            Err(_) if tag.opcode == opcode::SASL => {}
            Err(_) => return,
        }
        out.extend_from_slice(&tag.body);
    });
    if out.len() > start + MAX_RESPONSE_BYTES {
        out.truncate(start);
        put_response(tag, zxid, &Err(Code::MarshallingError), out);
    }
}

fn put_header(xid: i32, zxid: i64, error: Option<Code>, out: &mut Vec<u8>) {
    out.put_i32(xid);
    out.put_i64(zxid);
    out.put_i32(error.map_or(0, |code| code as i32));
}

fn put_multi_header(opcode: i32, is_end: bool, error: i32, out: &mut Vec<u8>) {
    out.put_i32(opcode);
    out.put_u8(is_end.into());
    out.put_i32(error);
}

fn put_error(error: i32, out: &mut Vec<u8>) {
    put_multi_header(opcode::ERROR, false, error, out);
    out.put_i32(error);
}

fn put_results(opcodes: &[i32], results: &[Result<Response, Code>], max_len: usize, out: &mut Vec<u8>) {
    for (&opcode, result) in opcodes.iter().zip(results) {
        match result {
            _ if out.len() > max_len => return,
            Ok(response) => {
                put_multi_header(opcode, false, 0, out);
                put_body(opcode, response, out);
            }
            Err(code) => put_error(*code as i32, out),
        }
    }
    put_multi_header(-1, true, -1, out);
}

fn put_body(opcode: i32, response: &Response, out: &mut Vec<u8>) {
    match response {
        Response::Node(node) => put_node(opcode, node, out),
        Response::MaskedAcl(node) => {
            put_list(node.acl(), out, |entry, out| {
                let user = entry.id.split(|&byte| byte == b':').next().unwrap_or_default();
                let masked = [user, b":x"].concat();
                put_acl_entry(
                    if entry.scheme == Scheme::Digest { AclEntry { id: &masked, ..entry } } else { entry },
                    out,
                );
            });
            put_stat(&node.stat(), out);
        }
        Response::Children(tree, node) => {
            put_names(tree.children(node), out);
            if opcode == opcode::GET_CHILDREN2 {
                put_stat(&node.stat(), out);
            }
        }
        Response::Descendants(tree, node) => out.put_i32(tree.descendant_count(node) as i32),
        Response::Ephemerals(tree, session, prefix) => {
            put_names(
                tree.ephemerals(*session).filter(|path| path.starts_with(prefix)).map(|path| &path[..]),
                out,
            );
        }
        Response::Empty | Response::Results(_) | Response::Aborted(..) => {}
    }
}

/// Stops soon after the limit, which the caller notices.
fn put_names<'a>(names: impl Iterator<Item = &'a [u8]>, out: &mut Vec<u8>) {
    let mut bytes = 0;
    let fits = |name: &&[u8]| {
        let fits = bytes <= MAX_RESPONSE_BYTES;
        bytes += 4 + name.len();
        fits
    };
    put_list(names.take_while(fits), out, put_bytes);
}

fn put_node(opcode: i32, node: &Node, out: &mut Vec<u8>) {
    match opcode {
        opcode::CREATE => return put_bytes(node.path(), out),
        opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => put_bytes(node.path(), out),
        opcode::GET_DATA => put_nullable(node.data(), out),
        opcode::GET_ACL => put_list(node.acl(), out, put_acl_entry),
        _ => {}
    }
    put_stat(&node.stat(), out);
}
