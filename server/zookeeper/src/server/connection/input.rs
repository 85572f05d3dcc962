//! Splits a connection's input into frames, and decodes them into requests.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use tenure_kv::zookeeper::{Read, Request};
use tenure_service::activity::Recording;
use tenure_store::znodes::{Code, Identity, Write};
use tokio::time::Instant;

use super::{Connection, MAX_QUEUED_BYTES, Stage};
use crate::server::records::DeferredRead;
use crate::wire::{opcode, request};

/// The maximum number of requests for which a batch has room in advance.
const MAX_RESERVED_REQUESTS: usize = 1024;

/// A request that was just decoded.
pub(super) struct Arrival {
    pub(super) decoded: request::Decoded,
    pub(super) recording: Option<Box<Recording>>,
    pub(super) deferred: Option<DeferredRead>,
    /// The client's identities, if the request has changed them.
    pub(super) identities: Option<Arc<[Identity]>>,
}

impl Connection {
    /// Returns the size limit for the next frame. It is doubled for import requests, because an
    /// imported znode may be as large as a request and comes with its metadata.
    fn max_frame_bytes(&self) -> usize {
        let may_import = self.input.get(8..12).is_none_or(|it| *it == opcode::IMPORT.to_be_bytes());
        self.server.options.max_request_bytes * if self.is_importing && may_import { 2 } else { 1 }
    }

    /// Decodes the complete frames in the input. Stops early, and pauses the connection, once its
    /// queued requests reach `MAX_QUEUED_BYTES`.
    ///
    /// An authentication request takes effect here, so that it applies to the frames after it.
    pub(super) fn decode(&mut self, now: Instant) -> Vec<Arrival> {
        let mut requests = Vec::with_capacity(count_frames(&self.input));
        let mut queued_bytes = if self.input.is_empty() {
            0
        } else {
            self.server.lock().processor.usage(self.id).request_bytes
        };
        let mut defers_records = self.server.service.recorder().only_counts_reads();
        while self.stage == Stage::Open {
            self.is_paused = queued_bytes >= MAX_QUEUED_BYTES;
            if self.is_paused || self.kerberos_token().is_some() {
                break;
            }
            let max_bytes = self.max_frame_bytes();
            let frame = match next_frame(&mut self.input, max_bytes) {
                Ok(None) => break,
                Ok(frame) => frame,
                Err(error) => {
                    if let Some(times) =
                        self.server.lock().refusals.record_from(self.remote, "too large")
                    {
                        let address = self.remote;
                        tracing::warn!(
                            %address,
                            %error,
                            times,
                            "closed a ZooKeeper connection (see --zookeeper-max-request-bytes)"
                        );
                    }
                    None
                }
            };
            let identities = self.auth.identities().len();
            let frame_bytes = frame.as_ref().map_or(0, Bytes::len);
            let reserve = |bytes| self.memory.take(bytes).is_ok();
            let Some(decoded) =
                frame.and_then(|frame| request::decode(&frame, &mut self.auth, &reserve))
            else {
                self.stage = Stage::Draining;
                break;
            };
            queued_bytes += decoded.bytes;
            match decoded.request {
                Request::Write(Write::Import(_)) => self.is_importing = true,
                Request::Write(Write::Close) => self.stage = Stage::Draining,
                Request::Read(Read::Reply(Err(Code::BadArguments)))
                    if decoded.tag.opcode == opcode::SET_WATCHES2 =>
                {
                    self.warn_of_deep_watch();
                    self.stage = Stage::Draining;
                }
                _ if decoded.tag.is_last => self.stage = Stage::Draining,
                _ => {}
            }
            let login = self.auth.take_login();
            // A deferred record has the client's user from before these frames.
            defers_records &= login.is_none();
            let deferred =
                if defers_records { DeferredRead::of(&decoded.request, frame_bytes) } else { None };
            let recording = match deferred {
                Some(_) => None,
                None => self.records.begin_request(&decoded, frame_bytes, login, now),
            };
            let identities =
                Some(self.auth.identities()).filter(|it| it.len() != identities).cloned();
            requests.push(Arrival { decoded, recording, deferred, identities });
        }
        requests
    }

    fn warn_of_deep_watch(&self) {
        if let Some(times) = self.server.lock().refusals.record_from(self.remote, "deep watch") {
            tracing::warn!(
                address = %self.remote,
                times,
                "closed a ZooKeeper connection: the path of a recursive watch is too deep"
            );
        }
    }
}

/// Returns the number of complete frames in `input`, up to `MAX_RESERVED_REQUESTS`.
fn count_frames(input: &[u8]) -> usize {
    let rests = std::iter::successors(Some(input), |rest| {
        let (length, rest) = rest.split_first_chunk()?;
        rest.get(u32::from_be_bytes(*length) as usize..)
    });
    rests.skip(1).take(MAX_RESERVED_REQUESTS).count()
}

/// Removes and returns the first frame in `input`, if it is complete. Fails if the frame's length
/// exceeds `max_bytes`.
pub(super) fn next_frame(input: &mut BytesMut, max_bytes: usize) -> io::Result<Option<Bytes>> {
    let Some(length) = input.first_chunk().map(|length| u32::from_be_bytes(*length) as usize)
    else {
        return Ok(None);
    };
    if length > max_bytes {
        return Err(io::Error::other(format!(
            "a frame of {length} bytes exceeds the limit of {max_bytes}"
        )));
    }
    Ok((input.len() >= 4 + length).then(|| {
        input.advance(4);
        let frame = input.split_to(length).freeze();
        // Replace the buffer, or the connection would keep the memory of its largest request.
        if length > MAX_QUEUED_BYTES {
            *input = BytesMut::from(&input[..]);
        }
        frame
    }))
}
