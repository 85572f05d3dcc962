//! The binary encoding of znodes and of the commands on them.
//!
//! ```text
//! command = 1 connection last_zxid timeout_ms session password:16
//!         | 2 connection session generation time_ms count (scheme:1 id)… count write…
//!         | 3 due_us                                                 expire
//!         | 4 mzxid data time_ms
//!         | 5 count session…                                         renew
//!         | 6, like 2                                                a batch that enforces quotas
//!         | 7 session                                                end a session
//!         | 8, like 1, new_password:16                               claim a session
//! write   = op | 16 count op… | 17 (barrier) | 18 (close) | 19 last_zxid | 20 count record…
//!         | 21 timeout_ms | 22 count (session timeout_ms)…
//!         | 23 last_zxid count record… | 24 count path… | 25 timeout_ms
//!         | 26 timeout_ms last_zxid count record… | 27 (finish)
//!         | 28 rehearsal timeout_ms count record…       rehearsal = port_offset:2 serves_tree:1
//! op      = 1 path data acl kind is_sequential:1 | 2 path version | 3 path data version
//!         | 4 path acl version | 5 path version | 6 code
//! record  = path data acl kind czxid mzxid pzxid ctime mtime version aversion created_children
//! data    = 0 (null) | 1 bytes          kind = tag:1 argument
//! ```

use bytes::Bytes;

use super::acl::{Acl, Identity, Scheme};
use super::command::{Batch, Connect, ImportStep, Op, TreeCommand, Write};
use super::migration::Rehearsal;
use super::node::{Kind, Meta, Record};
use super::outcome::Code;
use super::quota::QuotaMode;
use crate::wire::{
    DecodeError, Reader, put_bytes, put_list, put_signed, put_varint, take_flags, take_list,
};

impl TreeCommand {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            TreeCommand::Connect(connect) => {
                out.push(1);
                put_connect(connect, out);
            }
            TreeCommand::Claim(connect, new_password) => {
                out.push(8);
                put_connect(connect, out);
                out.extend_from_slice(new_password);
            }
            TreeCommand::Batch(Batch {
                connection,
                session,
                generation,
                time_ms,
                identities,
                quota_mode,
                writes,
            }) => {
                out.push(match quota_mode {
                    QuotaMode::Counted => 2,
                    QuotaMode::Enforced => 6,
                });
                put_numbers([*connection as i64, *session, *generation, *time_ms], out);
                put_list(identities, out, |Identity { scheme, id }, out| {
                    out.push(*scheme as u8);
                    put_bytes(id, out);
                });
                put_list(writes, out, put_write);
            }
            TreeCommand::Renew(sessions) => {
                out.push(5);
                put_list(sessions, out, |session, out| put_signed(*session, out));
            }
            TreeCommand::EndSession(session) => {
                out.push(7);
                put_signed(*session, out);
            }
            TreeCommand::HandBack => out.push(9),
            TreeCommand::Expire { due_us } => {
                out.push(3);
                put_varint(*due_us, out);
            }
            TreeCommand::Configure { mzxid, data, time_ms } => {
                out.push(4);
                put_signed(*mzxid, out);
                put_bytes(data, out);
                put_signed(*time_ms, out);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<TreeCommand, DecodeError> {
        Ok(match reader.byte("znode command")? {
            1 => TreeCommand::Connect(take_connect(reader)?),
            tag @ (2 | 6) => {
                let quota_mode = if tag == 2 { QuotaMode::Counted } else { QuotaMode::Enforced };
                let [connection, session, generation, time_ms] = take_numbers(reader)?;
                let identities = take_list(reader, |reader| {
                    Ok(Identity { scheme: Scheme::decode(reader)?, id: reader.bytes()? })
                })?;
                let connection = connection as u64;
                let writes = take_list(reader, take_write)?;
                TreeCommand::Batch(Batch {
                    connection,
                    session,
                    generation,
                    time_ms,
                    identities,
                    quota_mode,
                    writes,
                })
            }
            3 => TreeCommand::Expire { due_us: reader.varint()? },
            4 => TreeCommand::Configure {
                mzxid: reader.signed()?,
                data: reader.bytes()?,
                time_ms: reader.signed()?,
            },
            5 => TreeCommand::Renew(take_list(reader, take_session)?),
            7 => TreeCommand::EndSession(reader.signed()?),
            8 => TreeCommand::Claim(take_connect(reader)?, reader.array("password")?),
            9 => TreeCommand::HandBack,
            other => return Err(DecodeError::UnknownTag("znode command", other)),
        })
    }
}

fn put_connect(connect: &Connect, out: &mut Vec<u8>) {
    let &Connect { connection, last_zxid, timeout_ms, session, password } = connect;
    put_numbers([connection as i64, last_zxid, timeout_ms.into(), session], out);
    out.extend_from_slice(&password);
}

fn take_connect(reader: &mut Reader<'_>) -> Result<Connect, DecodeError> {
    let [connection, last_zxid, timeout_ms, session] = take_numbers(reader)?;
    let connection = connection as u64;
    let timeout_ms = timeout_ms as u32;
    let password = reader.array("password")?;
    Ok(Connect { connection, last_zxid, timeout_ms, session, password })
}

fn take_path(reader: &mut Reader<'_>) -> Result<Bytes, DecodeError> {
    reader.bytes()
}

fn put_records(records: &[Record], out: &mut Vec<u8>) {
    put_list(records, out, |Record { path, data, acl, meta }, out| {
        put_record(path, data.as_deref(), &acl.0, meta, out);
    });
}

fn take_session(reader: &mut Reader<'_>) -> Result<i64, DecodeError> {
    reader.signed()
}

fn put_write(write: &Write, out: &mut Vec<u8>) {
    match write {
        Write::One(op) => put_op(op, out),
        Write::Multi(ops) => {
            out.push(16);
            put_list(ops, out, put_op);
        }
        Write::Barrier => out.push(17),
        Write::Close => out.push(18),
        Write::Import(step) => step.encode(out),
    }
}

fn take_write(reader: &mut Reader<'_>) -> Result<Write, DecodeError> {
    Ok(match reader.byte("write")? {
        16 => Write::Multi(take_list(reader, |reader| take_op(reader.byte("operation")?, reader))?),
        17 => Write::Barrier,
        18 => Write::Close,
        19 => Write::Import(ImportStep::Begin { last_zxid: reader.signed()? }),
        20 => Write::Import(ImportStep::Nodes(take_list(reader, take_record)?)),
        21 => Write::Import(ImportStep::End { timeout_ms: reader.varint()? as u32 }),
        22 => Write::Import(ImportStep::Sessions(take_list(reader, take_timeout)?)),
        23 => Write::Import(ImportStep::Update {
            last_zxid: reader.signed()?,
            records: take_list(reader, take_record)?,
        }),
        24 => Write::Import(ImportStep::Remove(take_list(reader, take_path)?)),
        25 => Write::Import(ImportStep::ClaimableHandOver { timeout_ms: reader.varint()? as u32 }),
        26 => Write::Import(ImportStep::HandOver {
            timeout_ms: reader.varint()? as u32,
            last_zxid: reader.signed()?,
            built_in: take_list(reader, take_record)?,
        }),
        27 => Write::Import(ImportStep::Finish),
        28 => Write::Import(ImportStep::Rehearse {
            rehearsal: Rehearsal::decode(reader)?,
            timeout_ms: reader.varint()? as u32,
            built_in: take_list(reader, take_record)?,
        }),
        tag => Write::One(take_op(tag, reader)?),
    })
}

/// Decodes a session id and its timeout in milliseconds.
pub(super) fn take_timeout(reader: &mut Reader<'_>) -> Result<(i64, u32), DecodeError> {
    take_numbers(reader).map(|[id, timeout_ms]| (id, timeout_ms as u32))
}

impl ImportStep {
    /// Appends the step's encoding to `out`. The importer sends the step to a member in this form.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match self {
            ImportStep::Begin { last_zxid } => {
                out.push(19);
                put_signed(*last_zxid, out);
            }
            ImportStep::Nodes(records) => {
                out.push(20);
                put_records(records, out);
            }
            ImportStep::Sessions(timeouts) => {
                out.push(22);
                put_list(timeouts, out, |&(id, timeout_ms), out| {
                    put_numbers([id, timeout_ms.into()], out);
                });
            }
            ImportStep::End { timeout_ms } => {
                out.push(21);
                put_varint((*timeout_ms).into(), out);
            }
            ImportStep::Update { last_zxid, records } => {
                out.push(23);
                put_signed(*last_zxid, out);
                put_records(records, out);
            }
            ImportStep::Remove(paths) => {
                out.push(24);
                put_list(paths, out, |path, out| put_bytes(path, out));
            }
            ImportStep::ClaimableHandOver { timeout_ms } => {
                out.push(25);
                put_varint((*timeout_ms).into(), out);
            }
            ImportStep::HandOver { timeout_ms, last_zxid, built_in } => {
                out.push(26);
                put_varint((*timeout_ms).into(), out);
                put_signed(*last_zxid, out);
                put_records(built_in, out);
            }
            ImportStep::Finish => out.push(27),
            ImportStep::Rehearse { rehearsal, timeout_ms, built_in } => {
                out.push(28);
                rehearsal.encode(out);
                put_varint((*timeout_ms).into(), out);
                put_records(built_in, out);
            }
        }
    }

    /// Decodes a step that [`ImportStep::encode`] wrote; `None` if the bytes are not a valid step.
    pub fn decode(bytes: &Bytes) -> Option<ImportStep> {
        let Ok(Write::Import(step)) = take_write(&mut Reader::sharing(bytes)) else { return None };
        Some(step)
    }
}

fn put_op(op: &Op, out: &mut Vec<u8>) {
    let mut begin = |tag, path| {
        out.push(tag);
        put_bytes(path, out);
    };
    let last = match op {
        Op::Create { path, data, acl, kind, is_sequential } => {
            begin(1, path);
            put_data(data.as_deref(), out);
            put_bytes(&acl.0, out);
            put_kind(*kind, out);
            return out.push((*is_sequential).into());
        }
        Op::Delete { path, version } => {
            begin(2, path);
            *version
        }
        Op::SetData { path, data, version } => {
            begin(3, path);
            put_data(data.as_deref(), out);
            *version
        }
        Op::SetAcl { path, acl, version } => {
            begin(4, path);
            put_bytes(&acl.0, out);
            *version
        }
        Op::Check { path, version } => {
            begin(5, path);
            *version
        }
        Op::Fail(code) => {
            out.push(6);
            *code as i32
        }
    };
    put_signed(last.into(), out);
}

fn take_op(tag: u8, reader: &mut Reader<'_>) -> Result<Op, DecodeError> {
    Ok(match tag {
        1 => Op::Create {
            path: reader.bytes()?,
            data: take_data(reader)?,
            acl: take_acl(reader)?,
            kind: take_kind(reader)?,
            is_sequential: take_flags::<1>(reader)?[0],
        },
        2 => Op::Delete { path: reader.bytes()?, version: reader.signed()? as i32 },
        3 => Op::SetData {
            path: reader.bytes()?,
            data: take_data(reader)?,
            version: reader.signed()? as i32,
        },
        4 => Op::SetAcl {
            path: reader.bytes()?,
            acl: take_acl(reader)?,
            version: reader.signed()? as i32,
        },
        5 => Op::Check { path: reader.bytes()?, version: reader.signed()? as i32 },
        6 => {
            let number = reader.signed()? as i32;
            Op::Fail(
                Code::from_number(number)
                    .ok_or(DecodeError::UnknownTag("error code", number as u8))?,
            )
        }
        other => return Err(DecodeError::UnknownTag("operation", other)),
    })
}

pub(super) fn put_record(
    path: &[u8],
    data: Option<&[u8]>,
    acl: &[u8],
    meta: &Meta,
    out: &mut Vec<u8>,
) {
    let &Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children } =
        meta;
    put_bytes(path, out);
    put_data(data, out);
    put_bytes(acl, out);
    put_kind(kind, out);
    put_numbers(
        [
            czxid,
            mzxid,
            pzxid,
            ctime,
            mtime,
            version.into(),
            aversion.into(),
            created_children.into(),
        ],
        out,
    );
}

pub(super) fn take_record(reader: &mut Reader<'_>) -> Result<Record, DecodeError> {
    let path = reader.bytes()?;
    let data = take_data(reader)?;
    let acl = take_acl(reader)?;
    let kind = take_kind(reader)?;
    let [czxid, mzxid, pzxid, ctime, mtime] = take_numbers(reader)?;
    let [version, aversion, created_children] = take_numbers(reader)?.map(|number| number as i32);
    let meta =
        Meta { kind, czxid, mzxid, pzxid, ctime, mtime, version, aversion, created_children };
    Ok(Record { path, data, acl, meta })
}

pub(super) fn put_numbers<const N: usize>(numbers: [i64; N], out: &mut Vec<u8>) {
    for number in numbers {
        put_signed(number, out);
    }
}

pub(super) fn take_numbers<const N: usize>(
    reader: &mut Reader<'_>,
) -> Result<[i64; N], DecodeError> {
    let mut numbers = [0; N];
    for number in &mut numbers {
        *number = reader.signed()?;
    }
    Ok(numbers)
}

fn put_data(data: Option<&[u8]>, out: &mut Vec<u8>) {
    out.push(data.is_some().into());
    if let Some(data) = data {
        put_bytes(data, out);
    }
}

fn take_data(reader: &mut Reader<'_>) -> Result<Option<Bytes>, DecodeError> {
    take_flags::<1>(reader)?[0].then(|| reader.bytes()).transpose()
}

fn take_acl(reader: &mut Reader<'_>) -> Result<Acl, DecodeError> {
    reader.bytes().map(Acl)
}

fn put_kind(kind: Kind, out: &mut Vec<u8>) {
    let (tag, argument) = kind.to_parts();
    out.push(tag);
    put_signed(argument, out);
}

fn take_kind(reader: &mut Reader<'_>) -> Result<Kind, DecodeError> {
    Ok(match (reader.byte("kind of znode")?, reader.signed()?) {
        (0, 0) => Kind::Persistent,
        (1, session) => Kind::Ephemeral(session),
        (2, 0) => Kind::Container,
        (3, ttl_ms) => Kind::Ttl(ttl_ms),
        (other, _) => return Err(DecodeError::UnknownTag("kind of znode", other)),
    })
}
