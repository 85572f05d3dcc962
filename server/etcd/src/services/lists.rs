//! Responses with lists of unbounded length: leases, the keys of a lease, users and roles.
//!
//! Building a long list would block a runtime thread, and a client may request a thousand lists at
//! a time. So a long list is treated like a large read: it waits for a permit in a fair queue, and
//! is built on the blocking pool.

use prost::Message;
use tenure_api::ApiError;
use tenure_kv::ReadPoint;
use tenure_service::MAX_INLINE_READ;
use tenure_store::{Access, Snapshot};
use tonic::{Response, Status};

use crate::convert::Chunks;
use crate::grpc::chunked_body::LargeResponse;
use crate::handle::Handle;
use crate::services::kv::encode_error;

/// The estimated size of a list item in addition to its name, in bytes.
const ITEM_BYTES: usize = 32;

/// Whether a list response, such as the list of users, is so large that it must be built on the
/// blocking pool. `names` yields the length of each item's name.
pub(crate) fn are_long(names: impl Iterator<Item = usize>) -> bool {
    let mut bytes = 0;
    names.into_iter().any(|length| {
        bytes += length + ITEM_BYTES;
        bytes > MAX_INLINE_READ.bytes
    })
}

/// Makes a linearizable read, checks the caller's permission for `access`, and responds with the
/// message that `list` builds. If `is_long` holds for the state, the message is built on the
/// blocking pool.
pub(crate) async fn respond<T: Message + Default>(
    handle: &Handle,
    access: Access<'static>,
    is_long: impl Fn(&Snapshot) -> bool,
    list: impl FnOnce(ReadPoint) -> T + Send + 'static,
) -> Result<Response<T>, Status> {
    let latest = handle.read().await?;
    if !is_long(&latest.state) {
        handle.permit(&latest.state, access)?;
        return Ok(Response::new(list(latest)));
    }
    // A queued request must not keep an old state in memory.
    let pool = handle.service.pool();
    pool.discard(latest);
    let read = pool.read_permit(handle.service.client_id()).await;
    let latest = handle.read().await?;
    let caller = handle.clone();
    let chunks = pool.run_read(read, move |_| {
        // The permission check may take as long as building the list, so it runs here too.
        caller.permit(&latest.state, access)?;
        Chunks::whole(&list(latest)).map_err(encode_error)
    });
    let chunks = chunks.await.map_err(|_| ApiError::Stopped)??;
    Ok(LargeResponse::new(&handle.service, chunks, None).respond())
}
