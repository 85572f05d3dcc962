//! The Downgrade call. While a downgrade is enabled, every member reports the older version as its
//! cluster and storage version. Tenure's own format does not depend on that version, so no data is
//! converted.

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::downgrade_request::DowngradeAction;
use tenure_kv::ReadPoint;
use tenure_store::{Access, ApiVersion, ClusterCommand};
use tonic::Status;

use crate::handle::Handle;
use crate::version::CLUSTER_VERSION;

/// The only version that the cluster can be downgraded to.
const TARGET: ApiVersion = ApiVersion { minor: CLUSTER_VERSION.minor - 1, ..CLUSTER_VERSION };

/// Serves a Downgrade request: validates, enables or cancels a downgrade.
pub(crate) async fn downgrade(
    handle: &Handle,
    request: &pb::DowngradeRequest,
) -> Result<pb::DowngradeResponse, Status> {
    let action = DowngradeAction::try_from(request.action)
        .map_err(|_| Status::unknown("etcdserver: unknown method"))?;
    let target = match action {
        DowngradeAction::Cancel => None,
        DowngradeAction::Validate | DowngradeAction::Enable => Some(parse(&request.version)?),
    };
    let ReadPoint { state, raft_term, .. } = handle.read().await?;
    handle.permit(&state, Access::Root)?;
    let current = state.downgrade();
    if target.is_some_and(|target| target != TARGET) {
        return Err(ApiError::InvalidDowngradeTargetVersion.into());
    }
    if target.is_some() && current.is_some() {
        return Err(ApiError::DowngradeInProcess.into());
    }
    // As in etcd, cancelling succeeds even if no downgrade is in progress.
    if action != DowngradeAction::Validate && target != current {
        handle.execute(ClusterCommand::Downgrade(target), 0).await?;
    }
    let ApiVersion { major, minor } = CLUSTER_VERSION;
    let header = Some(handle.responder(raft_term).header(state.revision()));
    Ok(pb::DowngradeResponse { header, version: format!("{major}.{minor}") })
}

/// Parses a version such as `3.6` or `3.6.1`. The patch number is ignored.
fn parse(text: &str) -> Result<ApiVersion, ApiError> {
    let wrong = ApiError::WrongDowngradeVersionFormat;
    let numbers = text.split('.').map(|part| {
        let is_number = part.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| part.parse().ok())?
    });
    let numbers: Option<Vec<u8>> = numbers.collect();
    match numbers.as_deref() {
        Some(&[major, minor] | &[major, minor, _]) => Ok(ApiVersion { major, minor }),
        _ => Err(wrong),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_has_two_numbers_or_three() {
        for text in ["3.6", "3.6.0", "3.6.21", "03.6"] {
            assert_eq!(parse(text), Ok(ApiVersion { major: 3, minor: 6 }), "{text}");
        }
        for text in
            ["", "x", "3", "3.", "v3.6", "3.6.x", "3.6.0.0", " 3.6", "+3.6", "3.-6", "3.999"]
        {
            assert_eq!(parse(text), Err(ApiError::WrongDowngradeVersionFormat), "{text:?}");
        }
    }
}
