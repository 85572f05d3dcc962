//! Decodes frames into requests. A frame is parsed completely, and all checks that need no state
//! are made, before anything is proposed.

use bytes::{BufMut, Bytes};
use tenure_kv::zookeeper::{Read, Request, SetWatches, WatchKinds};
use tenure_store::znodes::{
    Acl, Code, ImportStep, Kind, MAX_TTL_MS, Op, Write, is_valid_path, parent_path,
};

use super::jute::{Reader, put_bytes, put_list, put_nullable};
use super::opcode;
use crate::auth::Auth;

/// The memory that is charged to the client for each element of a list in a request.
const ELEMENT_BYTES: usize = 128;
/// For a list in a request with at least this many elements, memory is reserved before the elements
/// are decoded. A shorter list is charged to the client afterwards.
const UNRESERVED_ELEMENTS: usize = 1 << 10;

/// The first frame of a connection, which opens or resumes a session.
pub(crate) struct Handshake {
    pub(crate) last_zxid: i64,
    pub(crate) timeout_ms: i32,
    pub(crate) session: i64,
    pub(crate) password: Bytes,
    /// Whether the client accepts a read-only session. Older clients do not send this flag, and
    /// expect none in the response.
    pub(crate) accepts_read_only: Option<bool>,
}

impl Handshake {
    pub(crate) fn decode(frame: Bytes) -> Option<Handshake> {
        let mut reader = Reader(frame);
        let _protocol = reader.int()?;
        let last_zxid = reader.long()?;
        let timeout_ms = reader.int()?;
        let session = reader.long()?;
        let password = reader.bytes()?;
        Some(Handshake {
            last_zxid,
            timeout_ms,
            session,
            password,
            accepts_read_only: reader.boolean(),
        })
    }
}

/// The information about a request that is needed to encode its response.
#[derive(Debug, Default)]
pub(crate) struct Tag {
    pub(crate) xid: i32,
    pub(crate) opcode: i32,
    /// For a multi, the opcode of each operation's result.
    pub(crate) opcodes: Vec<i32>,
    /// The encoded body of the response, if it does not depend on the tree.
    pub(crate) body: Vec<u8>,
    /// A fixed zxid for the response, which replaces the tree's zxid.
    pub(crate) zxid: Option<i64>,
    /// Whether the connection is closed after the response.
    pub(crate) is_last: bool,
}

/// A decoded request, with the information needed to encode its response.
pub(crate) struct Decoded {
    pub(crate) tag: Tag,
    pub(crate) request: Request,
    /// The approximate memory that the request uses, in bytes.
    pub(crate) bytes: usize,
}

/// Decodes a frame into a request. An authentication request takes effect on `auth` immediately.
///
/// A long list takes many times the memory of its frame, so `reserve` is called with a number of
/// bytes before such a list grows. Returns `None` if `reserve` refuses, or if the frame has no
/// complete header.
pub(crate) fn decode(
    frame: &Bytes,
    auth: &mut Auth,
    reserve: &dyn Fn(usize) -> bool,
) -> Option<Decoded> {
    let mut reader = Reader(frame.clone());
    let tag = Tag { xid: reader.int()?, opcode: reader.int()?, ..Tag::default() };
    let max_expansion_bytes = auth.max_expansion_bytes();
    let identities = auth.identities().len();
    let mut decoder = Decoder {
        reader,
        auth,
        tag,
        reserve,
        is_refused: false,
        elements: 0,
        room_bytes: max_expansion_bytes,
    };
    let request =
        decoder.request().unwrap_or(Request::Read(Read::Reply(Err(Code::MarshallingError))));
    let expansion_bytes = max_expansion_bytes - decoder.room_bytes;
    // Each queued request keeps the identities that the client had when the request arrived, so a
    // request that changes them is charged for the new copy.
    let identities_bytes =
        if decoder.auth.identities().len() == identities { 0 } else { decoder.auth.size_bytes() };
    let bytes = frame.len()
        + decoder.tag.body.len()
        + expansion_bytes
        + identities_bytes
        + decoder.elements * ELEMENT_BYTES;
    (!decoder.is_refused).then_some(Decoded { tag: decoder.tag, request, bytes })
}

struct Decoder<'a> {
    reader: Reader,
    auth: &'a mut Auth,
    reserve: &'a dyn Fn(usize) -> bool,
    is_refused: bool,
    tag: Tag,
    elements: usize,
    /// The remaining number of bytes by which this request's ACLs may grow when entries of the
    /// scheme `auth` are replaced by the client's identities.
    room_bytes: usize,
}

impl Decoder<'_> {
    fn request(&mut self) -> Option<Request> {
        if !self.auth.admits(self.tag.opcode) {
            (self.tag.zxid, self.tag.is_last) = (Some(0), true);
            return Some(Request::Read(Read::Reply(Err(Code::SessionClosedRequireAuth))));
        }
        Some(Request::Write(match self.tag.opcode {
            opcode::CREATE | opcode::CREATE2 | opcode::CREATE_CONTAINER | opcode::CREATE_TTL => {
                Write::One(self.create(self.tag.opcode, false)?.1)
            }
            opcode::DELETE | opcode::SET_DATA | opcode::SET_ACL => {
                Write::One(self.op(self.tag.opcode)?)
            }
            opcode::MULTI => Write::Multi(self.multi(|this, opcode| match opcode {
                opcode::CREATE
                | opcode::CREATE2
                | opcode::CREATE_CONTAINER
                | opcode::CREATE_TTL => this.create(opcode, true),
                opcode::DELETE | opcode::SET_DATA | opcode::CHECK => {
                    Some((opcode, this.op(opcode)?))
                }
                _ => None,
            })?),
            opcode::CLOSE_SESSION => Write::Close,
            opcode::IMPORT => {
                let step = ImportStep::decode(&self.reader.bytes()?)?;
                self.elements += match &step {
                    ImportStep::Nodes(records)
                    | ImportStep::Update { records, .. }
                    | ImportStep::Rehearse { built_in: records, .. }
                    | ImportStep::HandOver { built_in: records, .. } => records.len(),
                    ImportStep::Remove(paths) => paths.len(),
                    ImportStep::Sessions(timeouts) => timeouts.len(),
                    ImportStep::Begin { .. } | ImportStep::End { .. } | ImportStep::Finish => 0,
                    // Anybody could take over the sessions of such an import.
                    ImportStep::ClaimableHandOver { .. } => return None,
                };
                Write::Import(step)
            }
            _ => return self.read().map(Request::Read),
        }))
    }

    /// Decodes the operations of a multi, calling `one` for each. Each operation has a header with
    /// its opcode, a flag for the end of the list, and an unused error code.
    fn multi<T>(&mut self, one: impl Fn(&mut Self, i32) -> Option<(i32, T)>) -> Option<Vec<T>> {
        let mut ops = Vec::new();
        while let (opcode, false, _) =
            (self.reader.int()?, self.reader.boolean()?, self.reader.int()?)
        {
            let (result_opcode, op) = one(self, opcode)?;
            self.tag.opcodes.push(result_opcode);
            self.elements += 1;
            if ops.len() == ops.capacity() && ops.len() >= UNRESERVED_ELEMENTS {
                // The vector is about to double.
                self.reserve(ops.len() * ELEMENT_BYTES)?;
            }
            ops.push(op);
        }
        Some(ops)
    }

    /// Reserves memory for the next list in the input, if that list is long. The declared element
    /// count is capped at a quarter of the remaining input bytes, since no element is shorter than
    /// four bytes.
    fn reserve_list(&mut self) -> Option<()> {
        let count = i32::from_be_bytes(*self.reader.0.first_chunk()?).max(0) as usize;
        let count = count.min(self.reader.0.len() / 4);
        if count < UNRESERVED_ELEMENTS { Some(()) } else { self.reserve(count * ELEMENT_BYTES) }
    }

    fn reserve(&mut self, bytes: usize) -> Option<()> {
        self.is_refused = !(self.reserve)(bytes);
        (!self.is_refused).then_some(())
    }

    /// Decodes a create. Returns the opcode that its result has in a multi, and the operation.
    fn create(&mut self, opcode: i32, is_in_multi: bool) -> Option<(i32, Op)> {
        const CONTAINER: i32 = 4;
        let path = self.reader.bytes()?;
        let data = self.reader.nullable()?;
        let acl = self.acl()?;
        let flags = self.reader.int()?;
        let ttl_ms = if opcode == opcode::CREATE_TTL { self.reader.long()? } else { -1 };
        // Outside a multi only the opcode selects a container, and inside a multi only the flags
        // do.
        let is_container =
            if is_in_multi { flags == CONTAINER } else { opcode == opcode::CREATE_CONTAINER };
        let kind = match flags {
            5 | 6 => (1..=MAX_TTL_MS).contains(&ttl_ms).then_some(Kind::Ttl(ttl_ms)),
            0..=CONTAINER if opcode == opcode::CREATE_TTL => None,
            0..=CONTAINER if is_container => Some(Kind::Container),
            0 | 2 | CONTAINER => Some(Kind::Persistent),
            1 | 3 => Some(Kind::Ephemeral(0)),
            _ if is_in_multi => return None,
            _ => None,
        };
        let is_path_accepted = parent_path(&path).is_some() && !path.contains(&0);
        let op = match (kind, acl) {
            (Some(kind), Ok(acl)) if is_path_accepted => {
                Op::Create { path, data, acl, kind, is_sequential: [2, 3, 6].contains(&flags) }
            }
            (Some(_), Err(code)) if is_path_accepted => Op::Fail(code),
            _ => Op::Fail(Code::BadArguments),
        };
        Some((
            if opcode == opcode::CREATE && !is_container {
                opcode::CREATE
            } else {
                opcode::CREATE2
            },
            op,
        ))
    }

    fn op(&mut self, opcode: i32) -> Option<Op> {
        let path = self.reader.bytes()?;
        Some(match opcode {
            opcode::DELETE => Op::Delete { path, version: self.reader.int()? },
            opcode::SET_DATA => {
                Op::SetData { path, data: self.reader.nullable()?, version: self.reader.int()? }
            }
            opcode::SET_ACL => match (self.acl()?, self.reader.int()?) {
                _ if !is_valid_path(&path) => Op::Fail(Code::BadArguments),
                (Ok(acl), version) => Op::SetAcl { path, acl, version },
                (Err(code), _) => Op::Fail(code),
            },
            _ => Op::Check { path, version: self.reader.int()? },
        })
    }

    fn acl(&mut self) -> Option<Result<Acl, Code>> {
        self.reserve_list()?;
        let entries = self.reader.acl()?;
        Some(self.auth.resolve(&entries, &mut self.room_bytes).ok_or(Code::InvalidAcl))
    }

    fn read(&mut self) -> Option<Read> {
        let Decoder { reader, tag, .. } = self;
        Some(match tag.opcode {
            opcode::EXISTS => Read::Exists { path: reader.bytes()?, watch: reader.boolean()? },
            opcode::GET_DATA => Read::GetData { path: reader.bytes()?, watch: reader.boolean()? },
            opcode::GET_CHILDREN | opcode::GET_CHILDREN2 => {
                Read::GetChildren { path: reader.bytes()?, watch: reader.boolean()? }
            }
            opcode::GET_ACL => Read::GetAcl { path: reader.bytes()? },
            opcode::GET_ALL_CHILDREN_NUMBER => Read::GetAllChildrenNumber { path: reader.bytes()? },
            opcode::GET_EPHEMERALS => Read::GetEphemerals {
                prefix: Some(reader.bytes()?)
                    .filter(|it| !it.trim_ascii().is_empty())
                    .unwrap_or_default(),
            },
            // As in ZooKeeper, the reads of a multi set no watches.
            opcode::MULTI_READ => Read::Multi(self.multi(|this, opcode| {
                match (opcode, this.reader.bytes()?, this.reader.boolean()?) {
                    (opcode::GET_DATA, path, _) => {
                        Some((opcode, Read::GetData { path, watch: false }))
                    }
                    (opcode::GET_CHILDREN, path, _) => {
                        Some((opcode, Read::GetChildren { path, watch: false }))
                    }
                    _ => None,
                }
            })?),
            opcode::SYNC => {
                put_bytes(&reader.bytes()?, &mut tag.body);
                Read::Sync
            }
            opcode::ADD_WATCH => {
                // The Java client disconnects unless the body of the response has its own error
                // code.
                tag.body.put_i32(0);
                let kinds = [WatchKinds::PERSISTENT, WatchKinds::RECURSIVE];
                Read::AddWatch { path: reader.bytes()?, kind: *kinds.get(reader.int()? as usize)? }
            }
            opcode::CHECK_WATCHES | opcode::REMOVE_WATCHES => {
                let kinds = [
                    WatchKinds::CHILD,
                    WatchKinds::DATA,
                    WatchKinds::ANY,
                    WatchKinds::PERSISTENT,
                    WatchKinds::RECURSIVE,
                ];
                let path = reader.bytes()?;
                let kinds = *kinds.get((reader.int()? as usize).checked_sub(1)?)?;
                Read::CheckWatches { path, kinds, remove: tag.opcode == opcode::REMOVE_WATCHES }
            }
            opcode::SET_WATCHES | opcode::SET_WATCHES2 => {
                let mut it = SetWatches { zxid: reader.long()?, ..SetWatches::default() };
                let lists = [
                    &mut it.data,
                    &mut it.exist,
                    &mut it.child,
                    &mut it.persistent,
                    &mut it.recursive,
                ];
                for list in
                    lists.into_iter().take(if tag.opcode == opcode::SET_WATCHES { 3 } else { 5 })
                {
                    self.reserve_list()?;
                    *list = self.reader.list(Reader::bytes)?;
                    self.elements += list.len();
                }
                // Clients ignore the result, so only the end of the connection tells them that
                // their watches are not in force.
                self.tag.is_last = !it.is_supported();
                if self.tag.is_last {
                    return Some(Read::Reply(Err(Code::BadArguments)));
                }
                Read::SetWatches(Box::new(it))
            }
            opcode::PING => {
                self.tag.xid = -2;
                Read::Ping
            }
            _ => Read::Reply(self.stateless()?),
        })
    }

    /// Handles a request that does not need the tree, such as a login, and returns its result.
    fn stateless(&mut self) -> Option<Result<(), Code>> {
        let Decoder { reader, auth, tag, .. } = self;
        let result = match tag.opcode {
            opcode::AUTH => {
                let _type = reader.int()?;
                let scheme = reader.bytes()?;
                let credentials = reader.bytes()?;
                tag.zxid = Some(0);
                auth.add(&scheme, &credentials)
            }
            opcode::SASL => {
                tag.zxid = Some(0);
                let token = auth.step_sasl(&reader.bytes()?);
                put_nullable(token.as_ref().ok().and_then(Option::as_deref), &mut tag.body);
                token.map(drop)
            }
            opcode::WHO_AM_I => {
                put_list(auth.users(), &mut tag.body, |(scheme, user), out| {
                    put_bytes(scheme.as_bytes(), out);
                    put_bytes(user, out);
                });
                Ok(())
            }
            opcode::RECONFIG => return Some(Err(Code::ReconfigDisabled)),
            _ => {
                tag.zxid = Some(-1);
                Err(Code::Unimplemented)
            }
        };
        tag.is_last = result.is_err();
        Some(result)
    }
}
