//! Paginated reads of a key range, and the grouping of watch events into transactions, for
//! `make-mirror` and `backup restore --prefix`.

use tenure_api::pb::etcdserverpb::RangeRequest;
use tenure_api::pb::mvccpb::{Event, KeyValue};

use crate::Failure;
use crate::commands::kv::client;
use crate::connection::RetryingConnection;
use crate::options::Options;

/// Reads a range in pages of the request's `limit`, and passes each page to `take`. All pages are
/// read at one revision, which is returned.
pub(super) async fn read_pages(
    source: &Options,
    mut request: RangeRequest,
    mut take: impl AsyncFnMut(Vec<KeyValue>) -> Result<(), Failure>,
) -> Result<i64, Failure> {
    let mut connection = RetryingConnection::connect(source).await?;
    loop {
        let read = async |connection| client(source, connection).range(request.clone()).await;
        let page = connection.request(read).await?.into_inner();
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        // The next page starts at the smallest key after the last key of this page.
        if let Some(last) = page.kvs.last() {
            request.key = [&last.key[..], b"\0"].concat().into();
        }
        take(page.kvs).await?;
        if !page.more {
            return Ok(request.revision);
        }
    }
}

/// Splits `events` into groups to replay as one transaction each. A group holds the events of one
/// revision, which were atomic at the source. A revision with more than `max_txn_ops` events is
/// split into several groups.
pub(super) fn transactions(events: &[Event], max_txn_ops: usize) -> impl Iterator<Item = &[Event]> {
    let revision = |event: &Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
    let of_revisions = events.chunk_by(move |one, next| revision(one) == revision(next));
    of_revisions.flat_map(move |events| events.chunks(max_txn_ops))
}
