//! The command `make-mirror`, which copies keys to another cluster, and then replicates each change
//! to them.

use std::cell::Cell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use bytes::Bytes;
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
};
use tenure_api::pb::mvccpb::event::EventType;
use tenure_api::pb::mvccpb::{Event, KeyValue};

use crate::commands::kv::client;
use crate::commands::watch::follow;
use crate::connection::{self, Kind, RetryingConnection};
use crate::destination::DestinationOptions;
use crate::operations::key_range;
use crate::options::Options;
use crate::reading::{read_pages, transactions};
use crate::znodes::has_znodes;
use crate::{Failure, exit, print, stderr};

/// The maximum number of keys in one page of the initial copy.
const MAX_PAGE_KEYS: i64 = 1000;
/// The interval at which the number of copied changes is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Arguments of `make-mirror`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure make-mirror [OPTIONS] <DESTINATION>")]
pub struct MirrorArguments {
    /// The endpoints of the destination cluster, separated by commas
    #[arg(value_name = "DESTINATION")]
    destination: Vec<String>,
    /// Copy the keys with this prefix
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Copy only the changes from this revision on; with 0 or 1, copy all keys first
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    rev: i64,
    /// Maximum number of operations in a transaction at the destination
    #[arg(
        long,
        value_name = "OPERATIONS",
        default_value_t = 128,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    max_txn_ops: u32,
    /// Replace --prefix by this at the destination
    #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
    dest_prefix: OsString,
    /// Remove --prefix at the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// Copy all keys even if the source also has znodes, which are left out
    #[arg(long)]
    skip_znodes: bool,
    #[command(flatten)]
    at: DestinationOptions,
}

/// The key prefixes at the source and at the destination.
struct Prefixes {
    source: Vec<u8>,
    destination: Vec<u8>,
}

impl Prefixes {
    fn moved(&self, key: &Bytes) -> Bytes {
        if self.source == self.destination {
            return key.clone();
        }
        let rest = key.strip_prefix(&self.source[..]).unwrap_or(key);
        [&self.destination, rest].concat().into()
    }
}

struct Mirror<'a> {
    destination: &'a Options,
    connection: RetryingConnection<'a>,
    prefixes: Prefixes,
    max_txn_ops: usize,
    copied: &'a Cell<u64>,
}

/// Runs `tenure make-mirror`. Returns only on error.
pub(crate) async fn make_mirror(
    options: &Options,
    arguments: MirrorArguments,
) -> Result<(), Failure> {
    let bad_arguments = |message| Failure::new(exit::BAD_ARGUMENTS, message);
    let [endpoints] = &arguments.destination[..] else {
        return Err(bad_arguments("make-mirror takes one destination argument"));
    };
    let prefix = arguments.prefix.clone().into_vec();
    let destination = match (arguments.dest_prefix.into_vec(), arguments.no_dest_prefix) {
        (named, true) if !named.is_empty() => {
            let message =
                "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
            return Err(bad_arguments(message));
        }
        (named, false) if named.is_empty() => prefix.clone(),
        (named, _) => named,
    };
    let (key, range_end) = key_range(vec![arguments.prefix], true, false)?;
    let range = RangeRequest { key, range_end, ..RangeRequest::default() };
    let copied = Cell::new(0);
    let at = arguments.at.options(endpoints, options);
    let mut mirror = Mirror {
        destination: &at,
        connection: RetryingConnection::connect(&at).await?,
        prefixes: Prefixes { source: prefix, destination },
        max_txn_ops: arguments.max_txn_ops as usize,
        copied: &copied,
    };
    if !arguments.skip_znodes {
        check_znodes(options, &mirror.prefixes.source).await?;
    }
    let copy = async {
        let start = if arguments.rev > 1 {
            arguments.rev
        } else {
            mirror.copy_all(options, &range).await? + 1
        };
        mirror.copy_changes(options, range, start).await
    };
    tokio::select! {
        failure = copy => failure,
        failure = report(&copied) => failure,
    }
}

/// Fails if a mirror of the whole source could leave out znodes. A `prefix` asks for keys only.
async fn check_znodes(source: &Options, prefix: &[u8]) -> Result<(), Failure> {
    match (connection::request(source, Kind::Read, has_znodes).await, prefix.is_empty()) {
        (Ok(true), true) => Err(Failure::new(
            exit::ERROR,
            "data would be lost: the source has znodes, which are not mirrored; a snapshot has \
             them (accept that with --skip-znodes)",
        )),
        (Err(failure), true) => Err(failure.followed_by(
            "The source may have znodes, which are not mirrored (accept that with --skip-znodes).",
        )),
        (Ok(true), false) => {
            stderr::print_line(
                "Warning: the source has znodes, which are not mirrored. A snapshot has them.",
            );
            Ok(())
        }
        // If the source is unavailable, the copy reports that.
        (Ok(false), _) | (Err(_), false) => Ok(()),
    }
}

/// Prints the number of copied changes periodically, as etcdctl does.
async fn report(copied: &Cell<u64>) -> Result<(), Failure> {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        print(format!("{}\n", copied.get()).as_bytes())?;
    }
}

impl Mirror<'_> {
    /// Copies all keys in `range` as of one revision, and returns that revision.
    async fn copy_all(&mut self, source: &Options, range: &RangeRequest) -> Result<i64, Failure> {
        let request = RangeRequest { limit: MAX_PAGE_KEYS, ..range.clone() };
        let copy = async |pairs| {
            for pair in pairs {
                self.write(vec![self.put(pair)]).await?;
            }
            Ok(())
        };
        read_pages(source, request, copy).await
    }

    async fn copy_changes(
        &mut self,
        source: &Options,
        range: RangeRequest,
        start: i64,
    ) -> Result<(), Failure> {
        let RangeRequest { key, range_end, .. } = range;
        let request = WatchCreateRequest {
            key,
            range_end,
            start_revision: start,
            ..WatchCreateRequest::default()
        };
        let reason = follow(source, request, None, async |response| {
            for events in transactions(&response.events, self.max_txn_ops) {
                let operations = events.iter().map(|event| self.operation(event)).collect();
                self.write(operations).await.map_err(|failure| {
                    let revision = events[0].kv.as_ref().map_or(0, |pair| pair.mod_revision);
                    failure.followed_by(&format!("To continue the mirror, add --rev={revision}."))
                })?;
            }
            Ok(())
        })
        .await?;
        Err(Failure::new(exit::ERROR, reason))
    }

    fn operation(&self, event: &Event) -> Request {
        let pair = event.kv.clone().unwrap_or_default();
        match event.r#type() {
            EventType::Put => self.put(pair),
            EventType::Delete => {
                let key = self.prefixes.moved(&pair.key);
                Request::RequestDeleteRange(DeleteRangeRequest {
                    key,
                    ..DeleteRangeRequest::default()
                })
            }
        }
    }

    fn put(&self, pair: KeyValue) -> Request {
        let key = self.prefixes.moved(&pair.key);
        Request::RequestPut(PutRequest { key, value: pair.value, ..PutRequest::default() })
    }

    /// Executes `operations` at the destination in one transaction. Fails if its outcome is
    /// unknown: if it were repeated, the first attempt could later overwrite a newer value.
    async fn write(&mut self, operations: Vec<Request>) -> Result<(), Failure> {
        let count = operations.len() as u64;
        let success = operations
            .into_iter()
            .map(|operation| RequestOp { request: Some(operation) })
            .collect();
        let txn = TxnRequest { success, ..TxnRequest::default() };
        let write = async |connection| client(self.destination, connection).txn(txn.clone()).await;
        self.connection.write_once(write).await?;
        self.copied.set(self.copied.get() + count);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_move_from_one_prefix_to_the_other() {
        for (source, destination, key, moved) in [
            ("", "", "a/b", "a/b"),
            ("a/", "a/", "a/b", "a/b"),
            ("a/", "c/", "a/a/b", "c/a/b"),
            ("a/", "", "a/b", "b"),
            ("", "c/", "a/b", "c/a/b"),
        ] {
            let prefixes = Prefixes { source: source.into(), destination: destination.into() };
            assert_eq!(prefixes.moved(&key.into()), moved);
        }
    }
}
