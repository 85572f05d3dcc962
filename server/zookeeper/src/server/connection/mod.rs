//! Serves one client connection: reads requests, writes responses and events, and keeps at most one
//! proposal in flight.

mod handshake;
mod input;
mod login;
mod output;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use tenure_kv::zookeeper::{Output, Usage};
use tenure_net::socket::RemoteAddr;
use tenure_net::tls::Stream;
use tenure_service::Error;
use tenure_service::admission::connections::{Accepted, FIRST_BYTES_TIMEOUT};
use tenure_service::admission::memory_budget::{Client, Reservation};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::input::{Arrival, next_frame};
use super::address_limit::AddressPermit;
use super::admin;
use super::proposal::propose;
use super::records::{Context, Records};
use super::shared::{Peer, Server, time_ms};
use super::statistics::Summary;
use crate::auth::{Auth, Purpose};
use crate::import_port::PRINCIPAL_WORD;
use crate::kerberos::Kerberos;
use crate::wire::request::Handshake;
use crate::wire::response::Encoder;

/// Maximum size of a handshake frame.
const MAX_HANDSHAKE_BYTES: usize = 1 << 10;
/// The approximate number of bytes that are read or encoded at a time.
const CHUNK_BYTES: usize = 16 << 10;
/// The size of a connection's outstanding requests at which it stops reading, for backpressure.
const MAX_QUEUED_BYTES: usize = 1 << 20;
/// The memory that is charged to a client for each response or watch event that waits to be
/// encoded.
const OUTPUT_BYTES: usize = 256;
/// The time after which a client with unsent responses counts as stalled. The old znode versions
/// that those responses keep alive then count towards the client's memory usage. Counting them at
/// once would disconnect healthy clients, since connections may share those versions.
const STALL: Duration = Duration::from_secs(1);
/// The time of uninterrupted work after which a connection yields to other tasks.
const TIME_SLICE: Duration = Duration::from_millis(1);
/// The time that a closing connection is given to deliver its last frames.
const LINGER: Duration = Duration::from_secs(2);

type Proposal = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// Serves a connection until it ends.
pub(super) async fn serve(server: Arc<Server>, accepted: Accepted, purpose: Purpose) {
    let Accepted { mut stream, remote, slot, client } = accepted;
    let Some(_permit) = AddressPermit::acquire(&server, remote) else { return };
    let mut input = BytesMut::new();
    let result = match timeout(
        FIRST_BYTES_TIMEOUT,
        greet(&server, &client, purpose, &mut stream, &mut input),
    )
    .await
    {
        Ok(Ok(Some(handshake))) => {
            slot.on_request();
            let address =
                if let RemoteAddr::Address(address) = remote { Some(address.ip()) } else { None };
            // An imported ACL has the spelling of the Java release on which ZooKeeper ran.
            let subjects = stream
                .certificate()
                .map(|it| vec![it.distinguished_name(), it.legacy_distinguished_name()]);
            let mut auth =
                Auth::new(server.options.clone(), address, &subjects.unwrap_or_default());
            auth.purpose = purpose;
            let mut connection =
                Connection::new(server, remote, auth, Reservation::new(client.clone()), input);
            let run = std::pin::pin!(async {
                let result = connection.run(&handshake, &mut stream).await;
                connection.close().await;
                result
            });
            client.run_fairly(run).await
        }
        Ok(result) => result.map(drop),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };
    if let Err(error) = result {
        return tracing::debug!(address = %remote, %error, "closed a ZooKeeper connection");
    }
    // Closing a socket with unread requests would reset the connection, and the client might lose
    // the last response.
    let linger = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(LINGER, linger).await;
}

/// Reads and returns the handshake. If the client sends a four-letter word instead, responds to it
/// and returns `None`.
async fn greet(
    server: &Arc<Server>,
    client: &Arc<Client>,
    purpose: Purpose,
    stream: &mut Stream,
    input: &mut BytesMut,
) -> io::Result<Option<Handshake>> {
    loop {
        if let Some(word) = input.first_chunk()
            && let Some(text) = match purpose {
                Purpose::Rehearsal(_) if *word == PRINCIPAL_WORD => {
                    let kerberos = server.options.kerberos.as_ref();
                    Some(kerberos.map_or("", Kerberos::principal).to_owned())
                }
                Purpose::Rehearsal(rehearsal) if !rehearsal.serves_tree => None,
                Purpose::Clients | Purpose::Rehearsal(_) => admin::respond(server, *word).await,
                Purpose::Import => server.respond_to_importer(*word).await,
            }
        {
            let memory = Reservation::new(client.clone());
            memory.take(text.len()).map_err(io::Error::other)?;
            return stream.write_all(text.as_bytes()).await.map(|()| None);
        }
        if let Some(frame) = next_frame(input, MAX_HANDSHAKE_BYTES)? {
            return Handshake::decode(frame)
                .map(Some)
                .ok_or_else(|| io::Error::other("malformed handshake"));
        }
        if stream.read_buf(input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Open,
    /// No more requests are read. The requests that were already read still get their responses.
    Draining,
    /// The connection only sends its remaining output, until this deadline.
    Closed(Instant),
}

struct Connection {
    server: Arc<Server>,
    id: u64,
    remote: RemoteAddr,
    ready: Arc<Notify>,
    auth: Auth,
    records: Records,
    memory: Reservation,
    stage: Stage,
    is_importing: bool,
    input: BytesMut,
    /// Whether decoding has paused because the queued requests have reached [`MAX_QUEUED_BYTES`]. A
    /// decoded request may take far more memory than its frame.
    is_paused: bool,
    outputs: VecDeque<Output<Context>>,
    /// A partly encoded response, which must be finished before any of `outputs`.
    unfinished: Option<Encoder>,
    /// The time at which the responses and events in `outputs` were taken from the member's request
    /// processor. Used to detect a client that has stopped reading.
    taken_at: Instant,
    /// The encoded frames to send, of which the first `sent_bytes` bytes are already written.
    out: Vec<u8>,
    sent_bytes: usize,
    proposal: Option<Proposal>,
    /// The sizes of the responses that are not in the member's statistics yet.
    response_bytes: Summary,
}

impl Connection {
    fn new(
        server: Arc<Server>,
        remote: RemoteAddr,
        mut auth: Auth,
        memory: Reservation,
        input: BytesMut,
    ) -> Connection {
        let records = Records::new(&server.service, memory.client().clone(), auth.take_login());
        let (ready, received, sent, latency_us, last, outputs, out) = Default::default();
        let peer = Peer {
            remote,
            purpose: auth.purpose,
            ready: Arc::clone(&ready),
            established_ms: time_ms(&server.service),
            received,
            sent,
            latency_us,
            last,
        };
        let mut state = server.lock();
        state.last_id += 1;
        let id = state.last_id;
        state.peers.insert(id, peer);
        drop(state);
        server.service.metrics().zookeeper.connections.inc();
        Connection {
            server,
            id,
            remote,
            ready,
            auth,
            records,
            memory,
            stage: Stage::Open,
            is_paused: false,
            is_importing: false,
            input,
            outputs,
            unfinished: None,
            taken_at: Instant::now(),
            out,
            sent_bytes: 0,
            proposal: None,
            response_bytes: Summary::default(),
        }
    }

    async fn run(&mut self, handshake: &Handshake, stream: &mut Stream) -> io::Result<()> {
        let is_read_only = self.open_session(handshake).await?;
        let (mut reader, mut writer) = tokio::io::split(stream);
        loop {
            if self.kerberos_token().is_some() {
                Box::pin(self.step_kerberos()).await?;
            }
            let started = Instant::now();
            let usage = self.exchange();
            self.encode(handshake.accepts_read_only.map(|_| is_read_only)).await?;
            if started.elapsed() > TIME_SLICE {
                tokio::task::yield_now().await;
            }
            let is_stalled = started > self.taken_at + STALL;
            let pinned_bytes = if is_stalled {
                self.finish_waiting_records();
                self.server.lock().processor.pinned_bytes(self.id) as usize
            } else {
                0
            };
            let is_idle = self.out.is_empty();
            if is_idle
                && self.stage != Stage::Open
                && usage.requests == 0
                && usage.poll_at.is_none()
                && (usage.is_closed || self.proposal.is_none())
            {
                return Ok(());
            }
            let has_room = self.stage == Stage::Open && usage.request_bytes < MAX_QUEUED_BYTES;
            if has_room && (is_idle && self.is_paused || self.kerberos_token().is_some()) {
                continue;
            }
            let reads = has_room && !self.is_paused;
            if reads {
                // The buffer grows only with the data that arrives, whatever length a frame
                // announces.
                self.input.reserve(CHUNK_BYTES / 2);
            }
            let buffers_bytes =
                self.input.capacity() + self.out.capacity() + self.outputs.len() * OUTPUT_BYTES;
            self.memory
                .set(buffers_bytes + usage.request_bytes + usage.watch_bytes + pinned_bytes)
                .map_err(io::Error::other)?;
            let deadline =
                if let Stage::Closed(deadline) = self.stage { Some(deadline) } else { None };
            let poll_at = usage.poll_at.map(|at| self.server.started + Duration::from_micros(at.0));
            let Connection { proposal, out, sent_bytes, input, ready, .. } = self;
            tokio::select! {
                biased;
                result = poll_fn(|context| {
                    let proposal = proposal.as_mut().expect("there is one");
                    proposal.as_mut().poll(context)
                }), if proposal.is_some() => {
                    self.proposal = None;
                    if let Err(error) = result {
                        tracing::debug!(address = %self.remote, %error, "ZooKeeper request failed");
                        self.server.lock().processor.on_failure(self.id);
                    }
                }
                result = send(&mut writer, out, sent_bytes), if !is_idle => result?,
                count = reader.read_buf(input), if reads => {
                    if count? == 0 {
                        self.stage = Stage::Draining;
                    }
                }
                () = ready.notified() => {}
                () = async {
                    sleep_until(poll_at.expect("there is one")).await;
                }, if poll_at.is_some() => {}
                () = async { sleep(STALL).await }, if !is_idle => {}
                () = async {
                    sleep_until(deadline.expect("there is one")).await;
                }, if deadline.is_some() => {
                    return Err(io::ErrorKind::TimedOut.into());
                }
            }
        }
    }

    /// Closes the connection in the member's request processor, and removes the connection's
    /// watches in small batches. Their memory stays reserved until all are removed.
    async fn close(&mut self) {
        let _ = timeout(LINGER, self.await_audited_writes()).await;
        self.withdraw_proposal();
        self.server.lock().processor.close(self.id);
        while !self.server.lock().processor.release_watches(self.id) {
            tokio::task::yield_now().await;
        }
    }

    /// Passes newly received requests to the member's request processor, collects the responses and
    /// watch events that are ready, and starts the connection's next Raft proposal. Returns the
    /// connection's resource usage.
    fn exchange(&mut self) -> Usage {
        let now = Instant::now();
        let origin = self.records.origin.clone();
        let requests = self.decode(now);
        let id = self.id;
        let metrics = &self.server.service.metrics().zookeeper;
        let received = requests.len();
        let time_ms = time_ms(&self.server.service);
        metrics.requests.inc_by(requests.len() as u64);
        let mut state = self.server.lock();
        for Arrival { decoded, recording, deferred, identities } in requests {
            if let Some(identities) = identities {
                state.processor.set_identities(id, identities);
            }
            let context = Context { tag: decoded.tag, arrived: now, recording, deferred };
            state.processor.push(id, context, decoded.request, decoded.bytes);
        }
        let rate = self.server.service.write_rate(&self.records.origin);
        if self.records.origin.user.is_some() {
            state.processor.set_write_rate(id, rate.map(|(_, limits)| limits).unwrap_or_default());
        }
        let command = state.processor.poll(id, self.server.time_at(now), time_ms);
        let is_sent = self.outputs.is_empty() && self.unfinished.is_none() && self.out.is_empty();
        let taken = if is_sent { state.processor.take_output(id) } else { Vec::new() };
        for context in state.processor.newest_tags(id).take(received) {
            self.records.begin_deferred(context, &origin);
        }
        state.count(id, received, &taken, now, time_ms);
        state.statistics.response_bytes.append(std::mem::take(&mut self.response_bytes));
        if let Some((_, bytes)) = command {
            state.statistics.proposal_bytes.record(bytes as u64);
            self.records.mark_batch(&mut state.processor, id, Some(now));
        }
        metrics.responses.inc_by(taken.len() as u64);
        if is_sent {
            (self.outputs, self.taken_at) = (taken.into(), now);
        }
        metrics.watches.set(state.processor.watch_count() as i64);
        let usage = state.processor.usage(id);
        drop(state);
        let payer = rate.map(|(name, _)| (name.to_owned(), self.auth.secret_of(name)));
        if is_sent {
            self.count_immediate_reads(&origin);
            self.record_results(&origin);
        }
        if let Some((command, _)) = command {
            self.records.on_proposed(now);
            // The previous proposal can be dropped: the processor has already received its outcome.
            self.proposal = Some(Box::pin(propose(self.records.service.clone(), command, payer)));
            self.server.proposed.notify_one();
        }
        if usage.is_closed && !matches!(self.stage, Stage::Closed(_)) {
            self.stage = Stage::Closed(Instant::now() + LINGER);
        }
        usage
    }
}

/// Writes the unsent rest of `out`, and then clears it. This function is cancel safe.
async fn send(
    writer: &mut (impl AsyncWrite + Unpin),
    out: &mut Vec<u8>,
    sent_bytes: &mut usize,
) -> io::Result<()> {
    while *sent_bytes < out.len() {
        *sent_bytes += Some(writer.write(&out[*sent_bytes..]).await?)
            .filter(|&count| count > 0)
            .ok_or(io::ErrorKind::WriteZero)?;
    }
    writer.flush().await?;
    out.clear();
    out.shrink_to(2 * CHUNK_BYTES);
    *sent_bytes = 0;
    Ok(())
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.withdraw_proposal();
        self.finish_waiting_records();
        let metrics = &self.server.service.metrics().zookeeper;
        let mut state = self.server.lock();
        state.processor.remove(self.id);
        state.peers.remove(&self.id);
        metrics.watches.set(state.processor.watch_count() as i64);
        metrics.connections.dec();
    }
}
