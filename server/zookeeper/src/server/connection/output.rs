//! Encodes a connection's responses and events, and finishes the records of their requests.

use std::io;

use bytes::Buf;
use tenure_kv::zookeeper::{Output, Response};
use tenure_service::Error;
use tenure_service::activity::Origin;
use tenure_store::znodes::Refusal;
use tokio::time::Instant;

use super::{CHUNK_BYTES, Connection};
use crate::server::records::Context;
use crate::wire::response::{Encoder, node_frame_bytes, put_event, put_handshake};

/// The largest estimated encoding cost (`Output::cost_bytes`) of a response that is encoded on the
/// connection's own task. A costlier response, such as a long list of children, is encoded on the
/// blocking pool.
const MAX_INLINE_BYTES: usize = 128 << 10;

impl Connection {
    /// Counts the reads among the outputs that were just taken which have succeeded, and still have
    /// no record. `origin` is the client that has sent them.
    pub(super) fn count_immediate_reads(&mut self, origin: &Origin) {
        let mut count = 0;
        let loads = self.outputs.iter_mut().filter_map(|output| {
            let Output::Response { tag: context, result: Ok(Response::Node(node)), .. } = output
            else {
                return None;
            };
            let sent_bytes = node_frame_bytes(context.tag.opcode, node);
            // Encoding a large response may wait for the blocking pool, and so be slow.
            let read = context.deferred.take_if(|_| sent_bytes <= MAX_INLINE_BYTES)?;
            count += 1;
            Some(read.into_load(sent_bytes))
        });
        let mut loads = loads.peekable();
        if loads.peek().is_some() {
            self.server.service.recorder().count_reads(origin, self.taken_at, loads);
        }
        self.records.on_immediate_reads(count);
    }

    /// Notes the results among the outputs that were just taken. `origin` is the client of the
    /// requests whose records were deferred.
    pub(super) fn record_results(&mut self, origin: &Origin) {
        for output in &mut self.outputs {
            match output {
                Output::Connected(result) => self.records.end_handshake(*result),
                Output::Response { tag: context, zxid, result } => {
                    self.records.begin_deferred(context, origin);
                    if let Some(recording) = &mut context.recording {
                        self.records.on_result(recording, *zxid, result, self.taken_at);
                    }
                }
                Output::Event { .. } => {}
            }
        }
    }

    /// Finishes the records of the responses that wait for the client to read. Otherwise a client
    /// could keep its writes out of the audit log for as long as it likes.
    pub(super) fn finish_waiting_records(&mut self) {
        let now = Instant::now();
        let mut finished = Vec::new();
        for output in &mut self.outputs {
            if let Output::Response { tag, .. } = output {
                finished.extend(tag.recording.take());
            }
        }
        for output in self.server.lock().processor.untaken_output(self.id) {
            if let Output::Response { tag, zxid, result } = output
                && let Some(mut recording) = tag.recording.take()
            {
                self.records.on_result(&mut recording, *zxid, result, now);
                finished.push(recording);
            }
        }
        // The lines are written without the lock.
        drop(finished);
    }

    /// Waits for the results of the proposed writes, if there is an audit log.
    ///
    /// A write without a result may have been executed, and so always gets a full line. A client
    /// without any permission could otherwise fill the log, by disconnecting after each write.
    pub(super) async fn await_audited_writes(&mut self) {
        if self.records.batch.lock().admitted.is_none() {
            return;
        }
        let Connection { server, id, proposal, ready, .. } = self;
        let is_audited = |it: &mut Context| it.recording.as_ref().is_some_and(|it| it.has_command);
        while server.lock().processor.tags_in_flight(*id).any(is_audited) {
            match proposal.take() {
                Some(proposal) => {
                    if proposal.await.is_err() {
                        return;
                    }
                }
                None => ready.notified().await,
            }
        }
    }

    /// Cancels the proposal. If it still waits for its admission, its requests are never executed.
    pub(super) fn withdraw_proposal(&mut self) {
        if self.proposal.take().is_some() && self.records.batch.lock().admitted.is_none() {
            self.records.mark_batch(&mut self.server.lock().processor, self.id, None);
        }
    }

    /// Encodes the next chunk of output, if the previous chunk has been sent.
    /// `is_read_only` is the flag for the response to the handshake, if the client expects one.
    pub(super) async fn encode(&mut self, is_read_only: Option<bool>) -> io::Result<()> {
        let is_sent = self.out.is_empty();
        if is_sent {
            self.unfinished.take_if(|encoder| encoder.put_next(&mut self.out));
        }
        let mut event_bytes = 0;
        while is_sent
            && self.unfinished.is_none()
            && self.out.len() < CHUNK_BYTES
            && let Some(output) = self.outputs.pop_front()
        {
            let is_large = output.cost_bytes() > MAX_INLINE_BYTES;
            let start = self.out.len();
            match output {
                Output::Connected(Ok(session)) => {
                    put_handshake(Some(session), is_read_only, &mut self.out);
                }
                Output::Connected(Err(Refusal::Expired)) => {
                    put_handshake(None, is_read_only, &mut self.out);
                }
                // No response is sent: the client would conclude from it that its session has
                // expired.
                Output::Connected(Err(refusal)) => {
                    if let Some(times) =
                        self.server.lock().refusals.record_from(self.remote, format!("{refusal:?}"))
                    {
                        let reason = if refusal == Refusal::Ahead {
                            "the client has seen a zxid ahead of this cluster's and must be \
                             restarted"
                        } else {
                            "an import is in progress, or there are too many sessions"
                        };
                        tracing::warn!(
                            address = %self.remote,
                            reason,
                            times,
                            "refused a ZooKeeper client"
                        );
                    }
                }
                Output::Event { zxid, event, path } => {
                    put_event(zxid, event, &path, &mut self.out);
                    event_bytes += (self.out.len() - start) as u64;
                }
                Output::Response { tag: Context { tag, recording, .. }, zxid, result } => {
                    let is_slow = is_large && !matches!(result, Ok(Response::Node(_)));
                    let encoder = Encoder::new(tag, zxid, result);
                    if is_slow || encoder.is_deferred() || !encoder.put_short(&mut self.out) {
                        self.encode_large(encoder).await.map_err(io::Error::other)?;
                    }
                    // Even an unfinished frame begins with its whole length.
                    let bytes = (&self.out[start..]).get_u32().into();
                    self.response_bytes.record(bytes);
                    if let Some(mut recording) = recording {
                        recording.response_bytes = bytes;
                        // Reading the clock would take as long as encoding a small response.
                        recording.finish(if is_large { Instant::now() } else { self.taken_at });
                    }
                }
            }
        }
        if event_bytes > 0 {
            self.server.service.recorder().on_streamed(&self.records.origin, b"", event_bytes);
        }
        Ok(())
    }

    /// Encodes a response on the blocking pool. If the response is too long to encode at once, only
    /// the frame's length and header are encoded, and the encoder is stored in `unfinished` to
    /// produce the rest.
    async fn encode_large(&mut self, encoder: Encoder) -> Result<(), Error> {
        let pool = self.server.service.pool();
        let mut out = std::mem::take(&mut self.out);
        let permit = pool.read_permit(self.records.service.client_id()).await;
        let job = pool.run_read(permit, move |_| {
            let mut encoder = encoder.serve_deferred();
            let unfinished = (!encoder.put_short(&mut out)).then(|| {
                encoder.put_start(&mut out);
                encoder
            });
            (out, unfinished)
        });
        (self.out, self.unfinished) = job.await?;
        Ok(())
    }
}
