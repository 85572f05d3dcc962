//! Reading another cluster as a whole, and then its changes, for `make-mirror`.

use tenure_api::pb::etcdserverpb::RangeRequest;
use tenure_api::pb::mvccpb::{Event, KeyValue};

use crate::Failure;
use crate::commands::kv::client;
use crate::connection::Lasting;
use crate::options::Options;

/// Passes the key-values of a range to `take`, in pages of the request's limit. All are read at one
/// revision, which is returned.
pub(super) async fn read_pages(
    source: &Options,
    mut request: RangeRequest,
    mut take: impl AsyncFnMut(Vec<KeyValue>) -> Result<(), Failure>,
) -> Result<i64, Failure> {
    let mut connection = Lasting::begin(source).await?;
    loop {
        let read = async |connection| client(source, connection).range(request.clone()).await;
        let page = connection.request(read).await?.into_inner();
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        // The next key after the last one.
        if let Some(last) = page.kvs.last() {
            request.key = [&last.key[..], b"\0"].concat().into();
        }
        take(page.kvs).await?;
        if !page.more {
            return Ok(request.revision);
        }
    }
}

/// Events that can be replayed in one transaction: those of one revision were one there, too.
pub(super) fn transactions(events: &[Event], max_txn_ops: usize) -> impl Iterator<Item = &[Event]> {
    let revision = |event: &Event| event.kv.as_ref().map_or(0, |pair| pair.mod_revision);
    let of_revisions = events.chunk_by(move |one, next| revision(one) == revision(next));
    of_revisions.flat_map(move |events| events.chunks(max_txn_ops))
}
