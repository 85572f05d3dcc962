//! An administrator client that enables authentication, grants users a permission and revokes it
//! again. It checks which requests of those users are allowed.
//!
//! A change that has timed out may still be executed at any later time. To keep the permissions
//! known at all times, every user is used only once, and authentication is no longer enabled or
//! disabled after such a change has timed out.

use std::rc::Rc;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::authpb::{Permission, permission};
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{self as pb, RangeRequest, RangeResponse, WatchCreateRequest};
use tenure_random::Random;
use tenure_workload::clients::watches;
use tenure_workload::{Client, Environment, Rule, TIMEOUT, error_of, get, put};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Code, Request, Status};

use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::plan::Feature;
use crate::server::{ROOT, TOKEN_TTL};

/// The name of the test users' role, and of the only key that this role may read and write.
const SECRET: &str = "secret";
const PASSWORD: &str = "first";
/// The reason why the permissions are unknown after a change has timed out.
const UNCERTAIN_CHANGE: &str = "a change may still be executed";

/// A change to the users, the roles or the authentication setting.
#[derive(Clone, Copy, Debug)]
enum Change<'a> {
    AddRole(&'a str),
    GrantPermission,
    AddUser(&'a str, &'a str),
    GrantRole(&'a str, &'a str),
    RevokeRole(&'a str),
    DeleteUser(&'a str),
    SetPassword(&'a str),
    Enable,
    Disable,
}

/// A kind of request that is sent to test a permission.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Probe {
    Get,
    Put,
    SerializableGet,
    Watch,
    /// A MemberList request. Any authenticated user may send it, and a member responds to it before
    /// it has caught up.
    MemberList,
}

struct Administrator {
    cluster: Rc<Cluster>,
    random: Random,
    /// The tokens whose requests must be denied, oldest first. The first element is `None`, which
    /// stands for no token.
    denied: Vec<Option<String>>,
    /// For each member, how many of the revoked tokens in `denied`, counted from the start, it is
    /// known to treat as revoked. The member must never accept those tokens again, even after a
    /// restart.
    shown: Vec<usize>,
}

pub(super) async fn run(cluster: Rc<Cluster>) {
    let random = cluster.split_random();
    // Members that require authentication must deny anonymous clients from their first start.
    let is_required = cluster.uses(Feature::RootPassword);
    let shown = vec![usize::from(is_required); cluster.servers.len()];
    let mut this = Administrator { cluster: cluster.clone(), random, denied: vec![None], shown };
    if is_required {
        for _ in 0..5 {
            this.probe_denied().await;
            cluster.pause(100).await;
        }
    }
    let root = [Change::AddRole(ROOT), Change::AddUser(ROOT, ROOT), Change::GrantRole(ROOT, ROOT)];
    for change in root.into_iter().chain([Change::AddRole(SECRET), Change::GrantPermission]) {
        this.make(change).await;
    }
    cluster.pause(4000).await;
    let mut may_disable = this.make(Change::Enable).await && !is_required;
    for round in 0.. {
        let user = format!("user{}-{round}", cluster.epoch.get());
        if cluster.is_epoch_over.get() {
            return this.let_token_expire(&user).await;
        }
        this.grant_and_revoke(&user).await;
        for _ in 0..this.random.below(20) {
            this.probe_denied().await;
            cluster.pause(500).await;
        }
        if may_disable && this.random.percent(20) {
            this.shown.fill(0);
            if !this.make(Change::Disable).await {
                return cluster.report.skip(Rule::Permissions, UNCERTAIN_CHANGE);
            }
            cluster.pause(2000).await;
            may_disable = this.make(Change::Enable).await;
        }
    }
}

fn is_denial(status: &Status) -> bool {
    matches!(
        error_of(status),
        Some(
            ApiError::PermissionDenied
                | ApiError::InvalidAuthToken
                | ApiError::UserEmpty
                | ApiError::AuthFailed
        )
    )
}

/// Returns whether the server has granted a request, or `None` if the request has failed for
/// another reason than a denial, which says nothing about the permissions.
fn is_granted<T>(result: &Result<T, Status>) -> Option<bool> {
    match result {
        Ok(_) => Some(true),
        Err(status) => is_denial(status).then_some(false),
    }
}

async fn send(client: &Client, change: Change<'_>) -> Result<(), Status> {
    let mut auth = AuthClient::new(client.grpc());
    let text = str::to_owned;
    let call = async {
        match change {
            Change::AddRole(name) => {
                auth.role_add(pb::AuthRoleAddRequest { name: text(name) }).await.map(drop)
            }
            Change::GrantPermission => {
                let perm_type = permission::Type::Readwrite.into();
                let perm =
                    Some(Permission { perm_type, key: SECRET.into(), ..Permission::default() });
                auth.role_grant_permission(pb::AuthRoleGrantPermissionRequest {
                    name: text(SECRET),
                    perm,
                })
                .await
                .map(drop)
            }
            Change::AddUser(name, password) => {
                let request = pb::AuthUserAddRequest {
                    name: text(name),
                    password: text(password),
                    ..Default::default()
                };
                auth.user_add(request).await.map(drop)
            }
            Change::GrantRole(user, role) => auth
                .user_grant_role(pb::AuthUserGrantRoleRequest {
                    user: text(user),
                    role: text(role),
                })
                .await
                .map(drop),
            Change::RevokeRole(name) => auth
                .user_revoke_role(pb::AuthUserRevokeRoleRequest {
                    name: text(name),
                    role: text(SECRET),
                })
                .await
                .map(drop),
            Change::DeleteUser(name) => {
                auth.user_delete(pb::AuthUserDeleteRequest { name: text(name) }).await.map(drop)
            }
            Change::SetPassword(name) => {
                let request = pb::AuthUserChangePasswordRequest {
                    name: text(name),
                    password: text("second"),
                    ..Default::default()
                };
                auth.user_change_password(request).await.map(drop)
            }
            Change::Enable => auth.auth_enable(pb::AuthEnableRequest {}).await.map(drop),
            Change::Disable => auth.auth_disable(pb::AuthDisableRequest {}).await.map(drop),
        }
    };
    client.with_timeout(async { call.await.map(tonic::Response::new) }).await
}

/// Sends a request of the given kind for `key`. Succeeds if the server allows the request.
async fn probe(client: &Client, probe: Probe, key: &'static str) -> Result<(), Status> {
    match probe {
        Probe::Put => client.with_timeout(client.kv().put(put(key, ""))).await.map(drop),
        Probe::Get | Probe::SerializableGet => {
            let request =
                RangeRequest { serializable: probe == Probe::SerializableGet, ..get(key) };
            client.with_timeout(client.kv().range(request)).await.map(drop)
        }
        Probe::MemberList => {
            let mut members = ClusterClient::new(client.grpc());
            client
                .with_timeout(members.member_list(pb::MemberListRequest::default()))
                .await
                .map(drop)
        }
        Probe::Watch => {
            let request = WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() };
            let (_requests, mut responses) = watches::open(client, request).await?;
            let first = timeout(TIMEOUT, responses.message()).await.unwrap_or(Ok(None))?;
            let first = first.ok_or_else(|| Status::cancelled("no response"))?;
            if first.canceled { Err(ApiError::PermissionDenied.into()) } else { Ok(()) }
        }
    }
}

impl Administrator {
    /// Checks that the request with this `result` was not granted.
    fn require_denied<T>(&self, result: &Result<T, Status>, what: impl FnOnce() -> String) {
        if let Some(is_granted) = is_granted(result) {
            self.cluster.report.require(!is_granted, Rule::Permissions, what);
        }
    }

    /// Retries an authentication change until it takes effect. Returns false if a failed attempt
    /// had an unknown outcome, and so may still be executed later.
    async fn make(&self, change: Change<'_>) -> bool {
        use ApiError::{
            LeaderChanged, NoLeader, RoleAlreadyExist, RoleNotGranted, UserAlreadyExist,
            UserNotFound,
        };
        let mut is_certain = true;
        let attempt = async |client: Client| {
            let Err(status) = send(&client, change).await else { return Some(()) };
            let error = error_of(&status);
            is_certain &= matches!(error, Some(NoLeader | LeaderChanged)) || is_denial(&status);
            matches!(
                error,
                Some(RoleAlreadyExist | UserAlreadyExist | RoleNotGranted | UserNotFound)
            )
            .then_some(())
        };
        self.cluster.retry(attempt).await;
        tracing::info!("administrator: {change:?}");
        is_certain
    }

    /// Adds a user with the role `SECRET`, and logs in as that user. Returns the token, and the
    /// time at which it was requested.
    async fn add_user(&self, user: &str) -> Option<(String, Instant)> {
        let Administrator { cluster, .. } = self;
        if !self.make(Change::AddUser(user, PASSWORD)).await
            || !self.make(Change::GrantRole(user, SECRET)).await
        {
            cluster.report.skip(Rule::Permissions, UNCERTAIN_CHANGE);
            return None;
        }
        let client = cluster.dialer.anonymous(cluster.any_member(), TIMEOUT).await?;
        let asked_at = Instant::now();
        let token = client.log_in(user, PASSWORD).await;
        let is_refused = token.as_ref().is_err_and(|status| {
            is_denial(status) || error_of(status) == Some(ApiError::AuthNotEnabled)
        });
        if token.is_ok() || is_refused {
            cluster.report.require(!is_refused, Rule::Permissions, || {
                format!("{user} cannot log in: {token:?}")
            });
        }
        Some((token.ok()?, asked_at))
    }

    async fn grant_and_revoke(&mut self, user: &str) -> Option<()> {
        let cluster = self.cluster.clone();
        let (token, issued_at) = self.add_user(user).await?;

        for server in cluster.shuffled() {
            let Some(client) = cluster.dialer.anonymous(server.index, TIMEOUT / 4).await else {
                continue;
            };
            let client = client.with_token(Some(&token));
            let kind = self.random.pick(&[Probe::Get, Probe::Put]);
            let result = probe(&client, kind, SECRET).await;
            // After an election, a member with a wrong clock may consider a token expired.
            let may_be_old =
                issued_at.elapsed() > TOKEN_TTL / 2 || cluster.plan.has(Feature::WrongClocks);
            if let Some(is_granted) = is_granted(&result) {
                let excuse = may_be_old.then_some("the token may have expired");
                cluster.report.require_unless(excuse, is_granted, Rule::Permissions, || {
                    format!("{} denies {user} a {kind:?}: {result:?}", server.name())
                });
            }
            self.require_denied(&probe(&client, kind, "other").await, || {
                format!("{} lets {user} {kind:?} another key", server.name())
            });
        }
        let client = cluster.dialer.anonymous(cluster.any_member(), TIMEOUT / 4).await;
        if let Some(client) = &client {
            // Forge a token with the same payload and a wrong signature.
            let forged = format!("{}.{}", token.split('.').next()?, "A".repeat(43));
            let result = probe(&client.with_token(Some(&forged)), Probe::Get, SECRET).await;
            self.require_denied(&result, || "a token without a signature is accepted".to_owned());
            let result = client.log_in(user, "wrong").await;
            self.require_denied(&result, || "a wrong password is accepted".to_owned());
        }
        let change = self.random.pick(&[
            Change::RevokeRole(user),
            Change::DeleteUser(user),
            Change::SetPassword(user),
        ]);
        self.make(change).await;
        self.denied.push(Some(token));
        if !matches!(change, Change::RevokeRole(_)) {
            let client = client?;
            let what = || format!("the old password is accepted after {change:?}");
            match client.log_in(user, PASSWORD).await {
                // A member without a leader judges by its own users, for reads of its own state.
                Ok(token) if token.starts_with("local:") => {
                    let kind = self.random.pick(&[Probe::Get, Probe::Put]);
                    let result = probe(&client.with_token(Some(&token)), kind, SECRET).await;
                    self.require_denied(&result, what);
                }
                result => self.require_denied(&result, what),
            }
        }
        Some(())
    }

    /// Sends a random request with a revoked token or without a token, and checks that it is
    /// denied.
    async fn probe_denied(&mut self) -> Option<()> {
        let cluster = self.cluster.clone();
        let server = &cluster.servers[cluster.any_member()];
        let count = self.denied.len();
        if self.shown[server.index] < count && self.random.percent(50) {
            cluster.dialer.root(server.index, TIMEOUT / 4).await?.can_read().await.then_some(())?;
            self.shown[server.index] = count;
        }
        let any = self.random.below(count as u64) as usize;
        let at = self.random.pick(&[0, any, count - 1]);
        // A member may serve a stale state, but never an older one than it has served before. So
        // requests that it serves locally are only tried once it has shown the revocation.
        let local = if at == 0 { Probe::MemberList } else { Probe::SerializableGet };
        let kinds = [Probe::Get, Probe::Put, Probe::SerializableGet, Probe::Watch, local, local];
        let kind = self.random.pick(&kinds[..if at < self.shown[server.index] { 6 } else { 2 }]);
        let was_healthy = server.is_healthy.get();
        let client = cluster
            .dialer
            .anonymous(server.index, TIMEOUT * 2)
            .await?
            .with_token(self.denied[at].as_deref());
        let is_granted = is_granted(&probe(&client, kind, SECRET).await)?;
        let who = if at == 0 { "no token" } else { "a token without the permission" };
        let what = || format!("{} grants a {kind:?} with {who}", server.name());
        let is_healthy = was_healthy && server.is_healthy.get();
        let excuse = (!is_healthy).then_some("the server may have other data");
        cluster.report.require_unless(excuse, !is_granted, Rule::Permissions, what);
        Some(())
    }

    /// Checks that an unused token expires on every member, even for a call whose headers were sent
    /// while the token was still valid.
    async fn let_token_expire(&self, user: &str) {
        let Administrator { cluster, .. } = self;
        let Some((token, _)) = self.add_user(user).await else { return };
        let connect = async |member| {
            Some(cluster.dialer.anonymous(member, LIVENESS_BOUND).await?.with_token(Some(&token)))
        };
        let Some(client) = connect(cluster.any_member()).await else { return };
        let (message, messages) = mpsc::channel(1);
        let slow_call = async {
            let mut grpc = tonic::client::Grpc::new(client.grpc());
            grpc.ready().await.map_err(|_| Status::new(Code::Unavailable, "not connected"))?;
            let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
            let codec = tonic_prost::ProstCodec::default();
            grpc.client_streaming::<_, RangeRequest, RangeResponse, _>(
                Request::new(ReceiverStream::new(messages)),
                path,
                codec,
            )
            .await
        };
        let send_late = async move {
            sleep(TOKEN_TTL + Duration::from_secs(1)).await;
            let _ = message.send(get(SECRET)).await;
        };
        let (response, ()) = tokio::join!(slow_call, send_late);
        self.require_denied(&response, || "a slow call outlasts its token".to_owned());
        for server in &cluster.servers {
            let Some(client) = connect(server.index).await else { continue };
            self.require_denied(&probe(&client, Probe::Get, SECRET).await, || {
                format!("{} accepts an expired token", server.name())
            });
        }
    }
}
