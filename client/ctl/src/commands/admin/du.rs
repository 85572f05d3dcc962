//! The command `du`, which shows the prefixes that take the most space: in Tenure, in etcd, or in
//! a snapshot file.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_api::pb::etcdserverpb::{
    RangeRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::pb::tenurepb::admin_client::AdminClient;
use tenure_api::pb::tenurepb::{UsageEntry, UsageRequest, UsageResponse};
use tenure_usage::{Entry, MAX_DEPTH, MAX_ENTRIES, Query, Size, UsageTree};
use tonic::{Code, Status};

use super::report::{Cell, Report, Row};
use crate::connection::{self, Kind, with_deadline};
use crate::operations::key_range;
use crate::options::Options;
use crate::reading::read_pages;
use crate::{Failure, exit, stderr};

/// The minimum timeout of a request, because it scans the whole state at a low priority.
const MIN_TIMEOUT: Duration = Duration::from_mins(1);
/// The number of keys in a page that is read from etcd.
const PAGE_KEYS: i64 = 500;
/// The interval at which etcd is asked whether a watch has sent all of the history.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The implementation of `du --snapshot`, which the binary supplies. An error is a message for the
/// user.
pub type SnapshotUsage = fn(&Path, &UsageRequest) -> Result<UsageResponse, String>;

/// Arguments of `du`.
#[derive(Clone, Debug, clap::Args)]
pub struct DuArguments {
    /// Count only the keys and znodes that begin with this
    #[arg(value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// The number of levels to show below the prefix
    #[arg(long, value_name = "COUNT", default_value_t = 2)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=MAX_DEPTH as i64))]
    depth: u32,
    /// The number of prefixes to show
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    #[arg(value_parser = clap::value_parser!(u32).range(..=MAX_ENTRIES as i64))]
    limit: u32,
    /// The character that ends a level of a key
    #[arg(long, value_name = "CHARACTER", default_value = "/", value_parser = one_byte)]
    separator: u8,
    /// Read this snapshot of Tenure or etcd instead of a cluster
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
}

fn one_byte(text: &str) -> Result<u8, &'static str> {
    if let [byte] = text.as_bytes() { Ok(*byte) } else { Err("expected one ASCII character") }
}

/// Runs `tenure du`.
pub(crate) async fn du(
    options: &Options,
    arguments: &DuArguments,
    of_snapshot: SnapshotUsage,
) -> Result<(), Failure> {
    let mut report = Report::new(options)?;
    let options =
        &Options { command_timeout: options.command_timeout.max(MIN_TIMEOUT), ..options.clone() };
    let request = UsageRequest {
        prefix: Bytes::copy_from_slice(arguments.prefix.as_encoded_bytes()),
        depth: arguments.depth,
        limit: arguments.limit,
        separator: vec![arguments.separator].into(),
    };
    let call = async |connection| match AdminClient::new(connection).usage(request.clone()).await {
        Err(status) if status.code() == Code::Unimplemented => Ok(None),
        result => result.map(|response| Some(response.into_inner())),
    };
    let response = if let Some(path) = &arguments.snapshot {
        of_snapshot(path, &request)
            .map_err(|why| Failure::new(exit::ERROR, format!("{}: {why}", path.display())))?
    } else if let Some(response) = connection::request(options, Kind::Read, call).await? {
        response
    } else {
        scan_etcd(options, arguments).await?
    };
    report.table("keys", response.keys.iter().map(|it| row(&request.prefix, it, false)));
    report.table("znodes", response.znodes.iter().map(|it| row(&request.prefix, it, true)));
    report.print()
}

fn row(prefix: &[u8], entry: &UsageEntry, is_of_znodes: bool) -> Row {
    let mut name = [prefix, &entry.name].concat();
    name.pop_if(|last| is_of_znodes && entry.depth > 0 && *last == b'/');
    let name = match entry.depth as usize {
        0 => Cell::Text("(total)".to_owned()),
        depth => Cell::Indented(depth.min(MAX_DEPTH), name),
    };
    let mut row = if is_of_znodes {
        vec![
            ("bytes", Cell::Bytes(entry.live_bytes)),
            ("znodes", Cell::Count(entry.keys)),
            ("subtree", name),
        ]
    } else {
        vec![
            ("bytes", Cell::Bytes(entry.live_bytes + entry.history_bytes)),
            ("live_bytes", Cell::Bytes(entry.live_bytes)),
            ("history_bytes", Cell::Bytes(entry.history_bytes)),
            ("keys", Cell::Count(entry.keys)),
            ("old_versions", Cell::Count(entry.old_versions)),
            ("prefix", name),
        ]
    };
    row.push(("depth", Cell::Hidden(entry.depth.into())));
    row.push(("is_lower_bound", Cell::Hidden(entry.is_lower_bound.into())));
    row
}

/// Computes the report through etcd's API, which reveals the size of a value only by sending it.
async fn scan_etcd(options: &Options, arguments: &DuArguments) -> Result<UsageResponse, Failure> {
    stderr::print_line("This server is not Tenure, so all keys and their history are being read.");
    let mut tree = UsageTree::new(Query {
        prefix: arguments.prefix.as_encoded_bytes().to_vec(),
        separator: arguments.separator,
        depth: arguments.depth as usize,
        limit: arguments.limit as usize,
    });
    let (key, range_end) = key_range(vec![arguments.prefix.clone()], true, false)?;
    let mut watch = WatchCreateRequest {
        key: key.clone(),
        range_end: range_end.clone(),
        start_revision: 1,
        prev_kv: true,
        fragment: true,
        ..WatchCreateRequest::default()
    };
    let range = RangeRequest { key, range_end, limit: PAGE_KEYS, ..RangeRequest::default() };
    let add = async |page: Vec<KeyValue>| {
        for pair in page {
            tree.add(&pair.key, Size::live(&pair.key, pair.value.len()));
        }
        Ok(())
    };
    let revision = read_pages(options, range, add).await?;
    while watch.start_revision <= revision {
        watch.start_revision = scan_history(options, &watch, revision, &mut tree).await? + 1;
    }
    let entry = |Entry { name, depth, size, is_lower_bound }| {
        let Size { keys, live_bytes, old_versions, history_bytes } = size;
        UsageEntry {
            name: name.into(),
            depth: depth as u32,
            keys,
            live_bytes,
            old_versions,
            history_bytes,
            is_lower_bound,
        }
    };
    Ok(UsageResponse {
        keys: tree.finish().into_iter().map(entry).collect(),
        ..UsageResponse::default()
    })
}

/// Adds the versions that the events up to the revision `last` have superseded. Returns `last`, or
/// the compact revision if the watch must begin again after that.
async fn scan_history(
    options: &Options,
    watch: &WatchCreateRequest,
    last: i64,
    tree: &mut UsageTree,
) -> Result<i64, Failure> {
    let open = async |connection| {
        let progress = stream::unfold((), |()| async {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            Some((RequestUnion::ProgressRequest(WatchProgressRequest {}), ()))
        });
        let requests = stream::iter([RequestUnion::CreateRequest(watch.clone())]).chain(progress);
        let requests = requests.map(|request| WatchRequest { request_union: Some(request) });
        WatchClient::new(connection).max_decoding_message_size(usize::MAX).watch(requests).await
    };
    let failed = |why: &str| Failure::new(exit::ERROR, why).within("cannot read the history");
    let mut responses = connection::request(options, Kind::Read, open).await?.into_inner();
    let mut seen = 0;
    loop {
        let response = with_deadline(options.command_timeout, responses.message()).await;
        let response = response.map_err(|status: Status| failed(status.message()))?;
        let response = response.ok_or_else(|| failed("the watch has ended"))?;
        if response.compact_revision > 0 {
            return Ok(response.compact_revision);
        } else if response.canceled {
            return Err(failed(&response.cancel_reason));
        } else if response.events.is_empty() && !response.created {
            seen = response.header.unwrap_or_default().revision;
        }
        for event in response.events {
            let pair = event.kv.unwrap_or_default();
            seen = pair.mod_revision;
            let sizes =
                [event.prev_kv.map(|old| old.value.len()), (pair.version == 0).then_some(0)];
            for bytes in sizes.into_iter().flatten().filter(|_| seen <= last) {
                tree.add(&pair.key, Size::old(&pair.key, bytes));
            }
        }
        if seen >= last && !response.fragment {
            return Ok(last);
        }
    }
}
