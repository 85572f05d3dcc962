//! Responses that list things of which there may be any number: leases, the keys of a lease, users,
//! roles.
//!
//! A long one would keep a thread from serving others, and a client may ask for a thousand at a
//! time. So it is made like the response to a large read: on the blocking pool, and when it is the
//! client's turn.

use prost::Message;
use tenure_api::ApiError;
use tenure_kv::ReadPoint;
use tenure_service::AT_ONCE;
use tenure_store::{Access, Snapshot};
use tonic::{Response, Status};

use crate::convert::{Chunks, to_status};
use crate::grpc::chunked_body::LargeResponse;
use crate::handle::Handle;
use crate::services::kv::encode_error;

/// The cost of an item in addition to its name.
const ITEM_BYTES: usize = 32;

/// Whether items with names of these lengths make a long list.
pub(crate) fn are_long(names: impl Iterator<Item = usize>) -> bool {
    let mut bytes = 0;
    names.into_iter().any(|length| {
        bytes += length + ITEM_BYTES;
        bytes > AT_ONCE.bytes
    })
}

/// The response that `list` makes of the latest state, if the caller may have it.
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
    // What waits holds no state.
    let pool = handle.service.pool();
    pool.discard(latest);
    let permit = pool.response_permit().await.map_err(to_status)?;
    let read = pool.read_permit().await.map_err(to_status)?;
    let latest = handle.read().await?;
    let caller = handle.clone();
    let chunks = pool.run(move || {
        let _read = read;
        // This may take as long as the list.
        caller.permit(&latest.state, access)?;
        Chunks::whole(&list(latest)).map_err(encode_error)
    });
    let chunks = chunks.await.map_err(|_| ApiError::Stopped)??;
    Ok(LargeResponse::new(&handle.service, chunks, permit).respond())
}
