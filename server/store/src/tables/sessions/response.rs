//! The binary encoding of the responses that are kept for retries.
//!
//! ```text
//! response    = 0 reason:u8 | 1 put | 2 delete | 3 txn | 4 lease ttl | 5
//! put         = revision pairs                  at most one pair
//! delete      = revision deleted pairs
//! txn         = revision succeeded:u8 count operation…
//! operation   = 1 put | 2 delete | 3 txn | 6 revision more:u8 count pairs
//! pairs       = count (key create_revision mod_revision version value lease)…
//! ```
//!
//! A reason is the index of the rejection in [`REASONS`].

use bytes::Bytes;

use crate::tables::keys::command::KeyResponse;
use crate::wire::{DecodeError, Reader, put_bytes, put_list, put_signed, take_list};
use crate::{
    DeleteRangeResponse, HasValues, KeyValue, LeaseResponse, MAX_TXN_DEPTH, PutResponse,
    QuotaRejection, RangeResponse, Rejection, Response, ResponseOp, TxnResponse, ValueError,
    Values,
};

/// The result of a write: its response or its rejection.
pub(crate) type Outcome = Result<Response, Rejection>;

/// The maximum size of a response that is kept for retries, in bytes. If the response was longer, a
/// retry learns only that the write was applied, and at which revision.
pub(crate) const MAX_RESPONSE_BYTES: usize = 4096;

/// The rejections that can be kept as the result of an exactly-once write. Each is encoded as its
/// index here, so new rejections must be appended.
const REASONS: [Rejection; 14] = [
    Rejection::EmptyKey,
    Rejection::KeyNotFound,
    Rejection::ValueProvided,
    Rejection::LeaseProvided,
    Rejection::LeaseNotFound,
    Rejection::LeaseExists,
    Rejection::TtlTooLarge,
    Rejection::TooManyOps,
    Rejection::DuplicateKey,
    Rejection::Compacted,
    Rejection::FutureRevision,
    Rejection::InvalidSortOption,
    Rejection::Quota(QuotaRejection::KeysExceeded),
    Rejection::Quota(QuotaRejection::BytesExceeded),
];

const REFUSED: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const TXN: u8 = 3;
const GRANTED: u8 = 4;
const DONE: u8 = 5;
const RANGE: u8 = 6;

/// Loads the values of a response from their files, so that it can be kept for retries. Stops once
/// the values exceed `MAX_RESPONSE_BYTES` in total, since such a response is not kept.
pub(crate) fn load(response: &mut Response, values: &Values) -> Result<(), ValueError> {
    let mut bytes = 0;
    let mut result = Ok(());
    response.for_each_value(&mut |value| {
        bytes += value.len();
        if bytes <= MAX_RESPONSE_BYTES && result.is_ok() {
            result = values.read(value).map(|bytes| *value = bytes.into());
        }
    });
    result
}

/// Encodes a write's result, to be kept for retries; [`load`] must have loaded its values. Returns
/// no bytes if the encoding exceeds `MAX_RESPONSE_BYTES`.
pub(super) fn encode(result: &Result<Response, Rejection>) -> Vec<u8> {
    let mut out = Vec::new();
    match result {
        Err(why) => {
            let reason = REASONS
                .iter()
                .position(|reason| reason == why)
                .expect("a write is refused for these");
            out.extend([REFUSED, reason as u8]);
        }
        Ok(Response::Keys(KeyResponse::Put(response))) => put(response, &mut out),
        Ok(Response::Keys(KeyResponse::DeleteRange(response))) => delete(response, &mut out),
        Ok(Response::Keys(KeyResponse::Txn(response))) => txn(response, &mut out),
        Ok(Response::Leases(LeaseResponse::Granted { id, ttl_s })) => {
            out.push(GRANTED);
            put_signed(*id, &mut out);
            put_signed(*ttl_s, &mut out);
        }
        Ok(_) => out.push(DONE),
    }
    if out.len() > MAX_RESPONSE_BYTES {
        out.clear();
    }
    out
}

/// Whether the encoded response already exceeds the size that is kept for retries, so that encoding
/// can stop.
fn is_full(out: &[u8]) -> bool {
    out.len() > MAX_RESPONSE_BYTES
}

/// Pads the encoded response beyond `MAX_RESPONSE_BYTES`, so that it counts as too long to be kept
/// for retries.
fn fill(out: &mut Vec<u8>) {
    out.resize(MAX_RESPONSE_BYTES + 1, 0);
}

/// Decodes a result that [`encode`] wrote.
pub(super) fn decode(bytes: &Bytes) -> Result<Result<Response, Rejection>, DecodeError> {
    let mut reader = Reader::sharing(bytes);
    let keys = |response| Ok(Response::Keys(response));
    let result = match reader.byte("answer")? {
        REFUSED => {
            let reason = reader.byte("reason")?;
            Err(*REASONS
                .get(usize::from(reason))
                .ok_or(DecodeError::UnknownTag("reason", reason))?)
        }
        PUT => keys(KeyResponse::Put(take_put(&mut reader)?)),
        DELETE => keys(KeyResponse::DeleteRange(take_delete(&mut reader)?)),
        TXN => keys(KeyResponse::Txn(take_txn(&mut reader, MAX_TXN_DEPTH)?)),
        GRANTED => {
            let id = reader.signed()?;
            let ttl_s = reader.signed()?;
            Ok(Response::Leases(LeaseResponse::Granted { id, ttl_s }))
        }
        DONE => Ok(Response::Leases(LeaseResponse::Done)),
        other => return Err(DecodeError::UnknownTag("answer", other)),
    };
    reader.finish()?;
    Ok(result)
}

fn put(response: &PutResponse, out: &mut Vec<u8>) {
    out.push(PUT);
    put_signed(response.revision, out);
    put_list(response.prev_kv.as_slice(), out, pair);
}

fn take_put(reader: &mut Reader<'_>) -> Result<PutResponse, DecodeError> {
    let revision = reader.signed()?;
    Ok(PutResponse { revision, prev_kv: take_list(reader, take_pair)?.pop() })
}

fn delete(response: &DeleteRangeResponse, out: &mut Vec<u8>) {
    out.push(DELETE);
    put_signed(response.revision, out);
    put_signed(response.deleted, out);
    put_list(&response.prev_kvs, out, pair);
}

fn take_delete(reader: &mut Reader<'_>) -> Result<DeleteRangeResponse, DecodeError> {
    let revision = reader.signed()?;
    let deleted = reader.signed()?;
    Ok(DeleteRangeResponse { revision, deleted, prev_kvs: take_list(reader, take_pair)? })
}

fn txn(response: &TxnResponse, out: &mut Vec<u8>) {
    out.push(TXN);
    put_signed(response.revision, out);
    out.push(u8::from(response.succeeded));
    put_list(&response.responses, out, operation);
}

fn take_txn(reader: &mut Reader<'_>, depth: usize) -> Result<TxnResponse, DecodeError> {
    let depth = depth.checked_sub(1).ok_or(DecodeError::TooDeep)?;
    let revision = reader.signed()?;
    let succeeded = reader.byte("flag")? == 1;
    let responses = take_list(reader, |reader| take_operation(reader, depth))?;
    Ok(TxnResponse { revision, succeeded, responses })
}

fn operation(response: &ResponseOp, out: &mut Vec<u8>) {
    if is_full(out) {
        return;
    }
    match response {
        ResponseOp::Put(response) => put(response, out),
        ResponseOp::DeleteRange(response) => delete(response, out),
        ResponseOp::Txn(response) => txn(response, out),
        ResponseOp::Range(response) => {
            out.push(RANGE);
            put_signed(response.revision, out);
            out.push(u8::from(response.more));
            put_signed(response.count, out);
            put_list(&response.kvs, out, pair);
        }
        // A deferred read is not kept: it is large, or it sorts by value.
        ResponseOp::Deferred(_) => fill(out),
    }
}

fn take_operation(reader: &mut Reader<'_>, depth: usize) -> Result<ResponseOp, DecodeError> {
    Ok(match reader.byte("operation response")? {
        PUT => ResponseOp::Put(take_put(reader)?),
        DELETE => ResponseOp::DeleteRange(take_delete(reader)?),
        TXN => ResponseOp::Txn(take_txn(reader, depth)?),
        RANGE => {
            let revision = reader.signed()?;
            let more = reader.byte("flag")? == 1;
            let count = reader.signed()?;
            ResponseOp::Range(RangeResponse {
                revision,
                more,
                count,
                kvs: take_list(reader, take_pair)?,
            })
        }
        other => return Err(DecodeError::UnknownTag("operation response", other)),
    })
}

fn pair(pair: &KeyValue, out: &mut Vec<u8>) {
    let KeyValue { key, create_revision, mod_revision, version, value, lease } = pair;
    let fits = |value: &&[u8]| !is_full(out) && key.len() + value.len() <= MAX_RESPONSE_BYTES;
    let Some(value) = value.view().bytes().filter(fits) else { return fill(out) };
    put_bytes(key, out);
    for number in [create_revision, mod_revision, version] {
        put_signed(*number, out);
    }
    put_bytes(value, out);
    put_signed(*lease, out);
}

fn take_pair(reader: &mut Reader<'_>) -> Result<KeyValue, DecodeError> {
    Ok(KeyValue {
        key: reader.bytes()?,
        create_revision: reader.signed()?,
        mod_revision: reader.signed()?,
        version: reader.signed()?,
        value: reader.bytes()?.into(),
        lease: reader.signed()?,
    })
}
