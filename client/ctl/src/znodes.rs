//! Detects znodes, so that a command that covers only keys can say what it leaves out.

use tenure_api::pb::etcdserverpb::StatusRequest;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::znodes::HAS_ZNODES;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use crate::connection::Connection;

/// Asks whether the cluster has znodes. etcd ignores the question, which counts as no.
pub(crate) async fn has_znodes(connection: Connection) -> Result<bool, Status> {
    let mut request = Request::new(StatusRequest {});
    request.metadata_mut().insert(HAS_ZNODES, MetadataValue::from_static("true"));
    let response = MaintenanceClient::new(connection).status(request).await?;
    Ok(response.metadata().contains_key(HAS_ZNODES))
}
