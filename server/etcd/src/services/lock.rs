//! The Lock service.

use bytes::Bytes;
use tenure_api::pb::v3lockpb as pb;
use tenure_store::DeleteRangeRequest;
use tonic::{Request, Response, Status};

use crate::convert::{as_etcd, lock_status};
use crate::handle::Handle;

/// The handlers of the Lock service.
#[derive(Clone)]
pub(crate) struct LockService {
    pub(crate) handle: Handle,
}

/// The methods of the gRPC service `Lock`.
impl LockService {
    pub(crate) async fn lock(
        &self,
        request: Request<pb::LockRequest>,
    ) -> Result<Response<pb::LockResponse>, Status> {
        self.handle.admit(&request)?;
        let pb::LockRequest { name, lease } = request.into_inner();
        let held =
            self.handle.service.lock(name, lease, Bytes::new()).await.map_err(lock_status)?;
        let header = Some(self.handle.responder_now().header(held.revision));
        Ok(Response::new(pb::LockResponse { header, key: held.claim.key }))
    }

    /// Deletes the key in the request. As in etcd, there is no check that the key belongs to a
    /// lock.
    pub(crate) async fn unlock(
        &self,
        request: Request<pb::UnlockRequest>,
    ) -> Result<Response<pb::UnlockResponse>, Status> {
        self.handle.admit(&request)?;
        let key = request.into_inner().key;
        let size_bytes = key.len();
        let delete = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        let deleted = self.handle.execute(delete, size_bytes).await.map_err(as_etcd)?;
        Ok(Response::new(pb::UnlockResponse { header: Some(deleted.header()) }))
    }
}
