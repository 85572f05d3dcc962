//! The Admin service, which is Tenure's own: load, space, holders of locks, and quotas.

use std::fs::File;

use bytes::Bytes;
use tenure_api::pb::tenurepb as pb;
use tenure_api::pb::tenurepb::quota::Kind;
use tenure_kv::{Owner, ReadPoint};
use tenure_service::activity::{Address, Load, LoadRow, Origin};
use tenure_service::{Error, Executed, HeldKey, Service, SpaceReport};
use tenure_store::znodes::{Limit, Migration};
use tenure_store::{
    Access, Caller, QuotaCommand, QuotaLimits, QuotaRejection, Rejection, Snapshot,
};
use tenure_usage::{Entry, Query, Size, escape};
use tonic::{Request, Response, Status};

use crate::backup::chunks::{self, Chunks, Sink};
use crate::backup::restore::RestoreError;
use crate::backup::{usage, zookeeper_snapshot};
use crate::convert::to_status;
use crate::handle::Handle;
use crate::services::lists;

/// The handlers of the Admin service.
pub(crate) struct AdminService {
    pub(crate) handle: Handle,
}

/// The methods of the gRPC service `Admin`.
impl AdminService {
    fn service_for<T>(&self, request: &Request<T>) -> Result<&Service, Status> {
        self.handle.admit(request)?;
        Ok(&self.handle.service)
    }

    pub(crate) async fn load(
        &self,
        request: Request<pb::LoadRequest>,
    ) -> Result<Response<pb::LoadResponse>, Status> {
        let Executed { response: (rows, window), revision, .. } =
            self.service_for(&request)?.load().await.map_err(to_status)?;
        Ok(Response::new(pb::LoadResponse {
            header: Some(self.handle.header(revision)),
            window_ms: window.as_millis() as u64,
            rows: rows.into_iter().map(load_row).collect(),
        }))
    }

    pub(crate) async fn usage(
        &self,
        request: Request<pb::UsageRequest>,
    ) -> Result<Response<pb::UsageResponse>, Status> {
        let query = query(request.get_ref());
        let report = self.service_for(&request)?.space(query).await.map_err(to_status)?;
        let header = Some(self.handle.header(report.revision));
        Ok(Response::new(pb::UsageResponse { header, ..usage_response(report) }))
    }

    pub(crate) async fn holders(
        &self,
        request: Request<pb::HoldersRequest>,
    ) -> Result<Response<pb::HoldersResponse>, Status> {
        let service = self.service_for(&request)?;
        let Executed { response: (held, count), revision, .. } =
            service.held_keys(request.into_inner().name).await.map_err(to_status)?;
        let holders = held.into_iter().map(holder).collect();
        let header = Some(self.handle.header(revision));
        Ok(Response::new(pb::HoldersResponse { header, holders, count }))
    }

    #[expect(clippy::unused_async, reason = "all handlers have one signature")]
    pub(crate) async fn disconnect(
        &self,
        request: Request<pb::DisconnectRequest>,
    ) -> Result<Response<pb::DisconnectResponse>, Status> {
        let service = self.service_for(&request)?;
        let pb::DisconnectRequest { address, user } = request.into_inner();
        let invalid = || Status::invalid_argument("tenure: expected IP, IP:PORT, local or a user");
        let (closed, ended_streams) = if user.is_empty() {
            let address = Address::parse(&address).ok_or_else(invalid)?;
            (service.disconnect(address).map_err(to_status)?, 0)
        } else if address.is_empty() {
            let disconnected = service.disconnect_user(&user).map_err(to_status)?;
            (disconnected.connections, disconnected.streams)
        } else {
            return Err(invalid());
        };
        let header = Some(self.handle.header(0));
        Ok(Response::new(pb::DisconnectResponse { header, closed, ended_streams }))
    }

    pub(crate) async fn end_session(
        &self,
        request: Request<pb::EndSessionRequest>,
    ) -> Result<Response<pb::EndSessionResponse>, Status> {
        let service = self.service_for(&request)?;
        let ended = service.end_session(request.get_ref().session).await.map_err(to_status)?;
        if !ended.response {
            return Err(Status::not_found("tenure: there is no such ZooKeeper session"));
        }
        Ok(Response::new(pb::EndSessionResponse {
            header: Some(self.handle.header(ended.revision)),
        }))
    }

    pub(crate) async fn export_znodes(
        &self,
        request: Request<pb::ExportZnodesRequest>,
    ) -> Result<Response<Chunks<pb::ExportZnodesResponse>>, Status> {
        let service = self.service_for(&request)?;
        let pb::ExportZnodesRequest { hand_back, expire_sessions } = request.into_inner();
        let permit = service.pool().backup_permit(service.client_id()).await;
        let mut tree = service.all_znodes().await.map_err(to_status)?;
        if tree.migration() != Migration::HandedBack {
            if !tree.is_populated() {
                return Err(Status::failed_precondition("tenure: there are no znodes to export"));
            }
            if !expire_sessions && !tree.has_zookeepers_passwords() {
                return Err(Status::failed_precondition(
                    "tenure: sessions have random passwords, which ZooKeeper does not accept \
                     (accept their expiry with --expire-sessions)",
                ));
            }
            if hand_back {
                self.handle
                    .service
                    .note(|record| record.detail = "handed back to ZooKeeper".into());
                tree = service.hand_znodes_back().await.map_err(to_status)?;
            }
        }
        let write = move |send: Sink<'_, _>| zookeeper_snapshot::write(&tree, send);
        Ok(Response::new(chunks::stream(permit, service, write).map_err(to_status)?))
    }

    pub(crate) async fn set_quota(
        &self,
        request: Request<pb::SetQuotaRequest>,
    ) -> Result<Response<pb::SetQuotaResponse>, Status> {
        let service = self.service_for(&request)?;
        let command = quota_command(request.into_inner().quota.unwrap_or_default())?;
        let Executed { revision, .. } = match service.execute(command.clone(), 0).await {
            Ok(executed) => executed,
            Err(error) => return Err(quota_status(service, &command, error).await),
        };
        Ok(Response::new(pb::SetQuotaResponse { header: Some(self.handle.header(revision)) }))
    }

    pub(crate) async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> Result<Response<pb::ListQuotasResponse>, Status> {
        let service = self.service_for(&request)?.clone();
        let responder = self.handle.responder_now();
        let list = move |ReadPoint { state, .. }| pb::ListQuotasResponse {
            header: Some(responder.header(state.revision())),
            quotas: visible_quotas(&service, &state),
        };
        lists::respond(&self.handle, Access::AnyUser, |_| true, list).await
    }
}

/// Responds to a Usage call from a snapshot file, or from a copy of etcd's database.
///
/// # Errors
///
/// Fails if the file is unreadable or corrupt. Its checksum is not verified.
pub fn usage_of(
    file: &File,
    request: &pb::UsageRequest,
) -> Result<pb::UsageResponse, RestoreError> {
    let query = query(request);
    let keys = usage::keys(file, &query)?;
    let znodes = usage::znodes(file, &query)?;
    Ok(usage_response(SpaceReport { revision: 0, keys, znodes }))
}

fn query(request: &pb::UsageRequest) -> Query {
    Query {
        prefix: request.prefix.to_vec(),
        separator: request.separator.first().copied().unwrap_or(b'/'),
        depth: request.depth as usize,
        limit: request.limit as usize,
    }
}

fn usage_response(report: SpaceReport) -> pb::UsageResponse {
    let entry = |Entry { name, depth, size, is_lower_bound }| {
        let Size { keys, live_bytes, old_versions, history_bytes } = size;
        pb::UsageEntry {
            name: name.into(),
            depth: depth as u32,
            keys,
            live_bytes,
            old_versions,
            history_bytes,
            is_lower_bound,
        }
    };
    pb::UsageResponse {
        header: None,
        keys: report.keys.into_iter().map(entry).collect(),
        znodes: report.znodes.into_iter().map(entry).collect(),
    }
}

fn client(origin: &Origin) -> pb::Client {
    pb::Client {
        address: origin.address.to_string(),
        protocol: origin.protocol.name().to_owned(),
        user: origin.user.as_deref().unwrap_or_default().to_owned(),
    }
}

fn load_row(LoadRow { origin, prefix, load, is_coarse }: LoadRow) -> pb::LoadRow {
    let Load { requests, writes, refused, received_bytes, sent_bytes, watches, leases } = load;
    pb::LoadRow {
        client: Some(client(&origin)),
        prefix: prefix.into(),
        requests,
        writes,
        refused,
        received_bytes,
        sent_bytes,
        watches,
        leases,
        is_coarse,
    }
}

fn holder(HeldKey { created, key, owner, holder }: HeldKey) -> pb::Holder {
    let (lease, session) = match owner {
        Owner::Lease(id) => (id, 0),
        Owner::Session(id) => (0, id),
    };
    let client = holder.as_ref().map(|(origin, _)| client(origin));
    let recency = holder.map_or(0, |(_, recency)| recency);
    pb::Holder { key, created, lease, session, client, recency }
}

fn quota_command(quota: pb::Quota) -> Result<QuotaCommand, Status> {
    // The encoding of a limit has no room for the largest number.
    let clamp = |max: u64| max.min(u64::MAX - 1);
    let limits =
        QuotaLimits { count: quota.max_count.map(clamp), bytes: quota.max_bytes.map(clamp) };
    match Kind::try_from(quota.kind) {
        Ok(Kind::Prefix) => Ok(QuotaCommand::SetQuota(quota.name, limits)),
        Ok(Kind::User) => String::from_utf8(quota.name.into())
            .map(|user| QuotaCommand::SetRate(user, limits))
            .map_err(|_| Status::invalid_argument("tenure: a user name must be UTF-8")),
        Ok(Kind::Subtree) | Err(_) => {
            Err(Status::invalid_argument("tenure: set the quotas of znodes with zkCli's setquota"))
        }
    }
}

/// Converts the error of a quota's command. A replicated rejection has no room for the prefix that
/// overlaps, so that is looked up here.
async fn quota_status(service: &Service, command: &QuotaCommand, error: Error) -> Status {
    let is_overlap = matches!(error, Error::Rejected(Rejection::Quota(QuotaRejection::Overlap)));
    let status = to_status(error);
    if is_overlap
        && let QuotaCommand::SetQuota(prefix, _) = command
        && let Ok((state, _)) = service.state().await
        && let Some((other, _)) = state
            .quotas()
            .prefixes()
            .find(|(it, _)| it.starts_with(prefix) || prefix.starts_with(it))
    {
        return Status::new(status.code(), format!("{}: {}", status.message(), escape(other)));
    }
    status
}

fn visible_quotas(service: &Service, state: &Snapshot) -> Vec<pb::Quota> {
    let is_root = service.permit(state, Access::Root).is_ok();
    let shows_znodes = service.permit_znodes(state).is_ok();
    let is_caller =
        |user: &str| matches!(service.caller(), Some(Caller::User { name, .. }) if name == user);
    let mut quotas = Vec::new();
    let mut add = |kind: Kind, name: &[u8], limits: QuotaLimits, count, bytes| {
        quotas.push(pb::Quota {
            kind: kind.into(),
            name: Bytes::copy_from_slice(name),
            max_count: limits.count,
            max_bytes: limits.bytes,
            count,
            bytes,
        });
    };
    for (prefix, quota) in state.quotas().prefixes() {
        if service.permit_prefix(state, prefix).is_ok() {
            add(Kind::Prefix, prefix, quota.limits, quota.keys, quota.bytes);
        }
    }
    for quota in state.tree().quotas().take_while(|_| shows_znodes) {
        let max = |limit: Option<Limit>| limit.map(|limit| limit.max as u64);
        let limits = QuotaLimits { count: max(quota.count_limit), bytes: max(quota.byte_limit) };
        add(Kind::Subtree, &quota.path, limits, quota.usage.count as u64, quota.usage.bytes as u64);
    }
    for (user, limits) in state.quotas().rates().filter(|(user, _)| is_root || is_caller(user)) {
        add(Kind::User, user.as_bytes(), *limits, 0, 0);
    }
    quotas
}
