//! The command `watch`.

use std::ffi::OsString;
use std::{env, future};

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tenure_api::pb::mvccpb::Event;
use tokio::sync::{mpsc, watch};
use tonic::codegen::tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status};

use crate::connection::Connection;
use crate::job::{Job, Outcome, Role};
use crate::operations::key_range;
use crate::options::Options;
use crate::output::WatchPrinter;
use crate::quote::quote;
use crate::{Failure, connection, exit, print, stderr};

/// Arguments of `watch`.
#[derive(Clone, Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
#[command(override_usage = "tenure watch [OPTIONS] <KEY> [RANGE_END] [-- COMMAND ARGUMENTS]")]
pub struct WatchArguments {
    /// The key, or the first key of a range and the key after its last (or ETCDCTL_WATCH_KEY and
    /// ETCDCTL_WATCH_RANGE_END)
    #[arg(value_name = "KEY RANGE_END")]
    range: Vec<OsString>,
    /// A command to run for each event, which is in ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and
    /// ETCD_WATCH_VALUE; ETCD_WATCH_REVISION is the revision of the response
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
    /// Watch all keys that begin with the key
    #[arg(long)]
    prefix: bool,
    /// Begin with the events of this revision; 0 for new ones only
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    rev: i64,
    /// Also print the previous key-value
    #[arg(long)]
    prev_kv: bool,
    /// Print progress notifications: up to which revision there were no more events
    #[arg(long)]
    progress_notify: bool,
    /// Read what to watch from standard input: lines like "watch --prefix a", and "progress"
    #[arg(short, long)]
    pub(crate) interactive: bool,
}

impl WatchArguments {
    fn range(&self) -> Vec<OsString> {
        let variables = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];
        if self.range.is_empty() {
            variables.into_iter().filter_map(env::var_os).collect()
        } else {
            self.range.clone()
        }
    }

    pub(crate) fn names_a_key(&self) -> bool {
        !self.range().is_empty()
    }

    fn request(&self) -> Result<WatchCreateRequest, Failure> {
        let range = self.range();
        if range.is_empty() || range.len() > 2 {
            return Err(Failure::new(exit::BAD_ARGUMENTS, "bad number of arguments"));
        }
        let (key, range_end) = key_range(range, self.prefix, false)?;
        Ok(WatchCreateRequest {
            key,
            range_end,
            start_revision: self.rev,
            prev_kv: self.prev_kv,
            progress_notify: self.progress_notify,
            ..WatchCreateRequest::default()
        })
    }
}

/// Runs `tenure watch`: prints the events until the server cancels the watch. Whenever the channel
/// `progress` is signalled, asks the server for a progress notification.
pub(crate) async fn watch(
    options: &Options,
    arguments: WatchArguments,
    progress: Option<watch::Receiver<()>>,
) -> Result<(), Failure> {
    let printer = WatchPrinter::new(options)?;
    let request = arguments.request()?;
    let tell = async |response: &WatchResponse| tell(response, printer, &arguments.command).await;
    let reason = follow(options, request, progress, tell).await?;
    stderr::print_line(&format!("watch was canceled ({reason})"));
    Err(Failure::new(exit::INTERRUPTED, "watch is canceled by the server"))
}

/// Passes each response of a watch to `take` until the server cancels the watch, and returns the
/// reason for the cancellation.
///
/// When an endpoint fails, the watch resumes on another endpoint, after the last revision received.
/// Progress notifications are always enabled and advance that revision, so that an idle watch does
/// not resume at a compacted revision. They are passed to `take` only if the caller has requested
/// them.
pub(crate) async fn follow(
    options: &Options,
    mut request: WatchCreateRequest,
    mut progress: Option<watch::Receiver<()>>,
    mut take: impl AsyncFnMut(&WatchResponse) -> Result<(), Failure>,
) -> Result<String, Failure> {
    let wants_progress = std::mem::replace(&mut request.progress_notify, true);
    connection::retry_while_unavailable(options, async |channel| {
        let (requests, mut responses) = open(channel, request.clone()).await?;
        loop {
            let response = tokio::select! {
                response = responses.message() => response?,
                () = change(&mut progress) => {
                    let ask = RequestUnion::ProgressRequest(WatchProgressRequest {});
                    // If the stream is broken, the next read of a response reports the error.
                    let _ = requests.send(WatchRequest { request_union: Some(ask) });
                    continue;
                }
            };
            let Some(response) = response else {
                return Err(Status::unavailable("the stream has ended"));
            };
            request.start_revision = next_revision(request.start_revision, &response);
            // The response to a progress request applies to all watches of the stream.
            let is_unwanted =
                is_progress(&response) && !wants_progress && response.watch_id != ALL_WATCHES;
            if response.created && !response.canceled || is_unwanted {
                continue;
            }
            // A local failure is no reason to fail over to another endpoint.
            if let Err(failure) = take(&response).await {
                return Ok(Err(failure));
            }
            if response.canceled {
                return Ok(Ok(reason(&response)));
            }
        }
    })
    .await?
}

/// Waits until `value` changes. Never completes if there is no receiver, or if its sender has been
/// dropped.
async fn change(value: &mut Option<watch::Receiver<()>>) {
    if let Some(value) = value
        && value.changed().await.is_ok()
    {
        return;
    }
    future::pending::<()>().await;
}

/// The two halves of a watch stream: the sender of requests, and the responses. Dropping the sender
/// ends the watch.
type Stream = (mpsc::UnboundedSender<WatchRequest>, tonic::Streaming<WatchResponse>);

async fn open(connection: Connection, create: WatchCreateRequest) -> Result<Stream, Status> {
    let (requests, stream) = mpsc::unbounded_channel();
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    requests.send(create).map_err(|_| Status::internal("the watch stream is closed"))?;
    // With `hasleader`, a member without a leader fails the stream, and the watch fails over to
    // another member.
    let mut request = Request::new(UnboundedReceiverStream::new(stream));
    request
        .metadata_mut()
        .insert("hasleader", "true".parse().map_err(|_| Status::internal("plain text"))?);
    let mut client = WatchClient::new(connection).max_decoding_message_size(usize::MAX);
    Ok((requests, client.watch(request).await?.into_inner()))
}

/// The watch id in a response that applies to all watches of a stream.
const ALL_WATCHES: i64 = -1;

/// Whether a response is only a progress notification.
fn is_progress(response: &WatchResponse) -> bool {
    !response.created && !response.canceled && response.events.is_empty()
}

/// Returns the revision at which to resume a watch if its stream breaks after `response`. `start`
/// is the revision at which it would have resumed before `response`.
fn next_revision(start: i64, response: &WatchResponse) -> i64 {
    let last = response.events.last().and_then(|event| event.kv.as_ref());
    match (last, &response.header) {
        (Some(last), _) => last.mod_revision + 1,
        // A watch for new events resumes after the revision at which it was created. A watch from a
        // past revision has received nothing yet, and keeps its start.
        (None, Some(header)) if start == 0 && response.created => header.revision + 1,
        // A watch that starts at a future revision may be notified of an earlier revision.
        (None, Some(header)) if is_progress(response) => start.max(header.revision + 1),
        (None, _) => start,
    }
}

fn reason(response: &WatchResponse) -> String {
    if response.compact_revision != 0 {
        ApiError::Compacted.message().to_owned()
    } else {
        response.cancel_reason.clone()
    }
}

/// Prints a watch response, and runs the user's `command`, if there is one, for each of its events.
async fn tell(
    response: &WatchResponse,
    printer: WatchPrinter,
    command: &[OsString],
) -> Result<(), Failure> {
    let revision = response.header.as_ref().map_or(0, |header| header.revision);
    if response.events.is_empty() && !response.canceled {
        print(format!("progress notify: {revision}\n").as_bytes())?;
    }
    print(&printer.response(response))?;
    if !command.is_empty() {
        for event in &response.events {
            run(command, revision, event).await?;
        }
    }
    Ok(())
}

async fn run(command: &[OsString], revision: i64, event: &Event) -> Result<(), Failure> {
    let pair = event.kv.clone().unwrap_or_default();
    let variables = vec![
        ("ETCD_WATCH_REVISION", revision.to_string().into()),
        ("ETCD_WATCH_EVENT_TYPE", quote(event.r#type().as_str_name().as_bytes()).into()),
        ("ETCD_WATCH_KEY", quote(&pair.key).into()),
        ("ETCD_WATCH_VALUE", quote(&pair.value).into()),
    ];
    let program = command[0].display();
    let cannot = |error| Failure::new(exit::ERROR, format!("cannot run {program}: {error}"));
    let mut job = Job::start(Role::Handler, command, variables, None).map_err(cannot)?;
    let Outcome { status, .. } = job.wait().await.map_err(cannot)?;
    if status.success() {
        Ok(())
    } else {
        Err(Failure::new(exit::ERROR, format!("{program} ended with {status}")))
    }
}

#[cfg(test)]
mod tests {
    use tenure_api::pb::etcdserverpb::ResponseHeader;
    use tenure_api::pb::mvccpb::KeyValue;

    use super::*;

    #[test]
    fn a_broken_stream_resumes_after_the_last_event() {
        let header = Some(ResponseHeader { revision: 30, ..ResponseHeader::default() });
        let created = WatchResponse { header, created: true, ..WatchResponse::default() };
        assert_eq!(next_revision(0, &created), 31);
        assert_eq!(next_revision(5, &created), 5, "nothing of the past was told");
        let kv = Some(KeyValue { mod_revision: 7, ..KeyValue::default() });
        let events = vec![Event { kv, ..Event::default() }];
        assert_eq!(
            next_revision(5, &WatchResponse { header, events, ..WatchResponse::default() }),
            8
        );
        let progress = WatchResponse { header, ..WatchResponse::default() };
        assert_eq!((next_revision(8, &progress), next_revision(50, &progress)), (31, 50));
        let canceled = WatchResponse { header, canceled: true, ..WatchResponse::default() };
        assert_eq!(next_revision(8, &canceled), 8);
    }
}
