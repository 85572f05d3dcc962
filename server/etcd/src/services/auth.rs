//! The Auth service: users, roles, and tokens.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use prost::Message;
use tenure_api::ApiError;
use tenure_api::pb::authpb::permission::Type;
use tenure_api::pb::etcdserverpb as pb;
use tenure_kv::ReadPoint;
use tenure_store::{Access, Caller, Permission, ROOT, Snapshot, User, UserCommand};
use tonic::{Request, Response, Status};

use crate::convert::{NO_PASSWORD_USER, permission, to_status};
use crate::handle::Handle;
use crate::services::lists;

/// The handlers of the Auth service.
#[derive(Clone)]
pub(crate) struct AuthService {
    pub(crate) handle: Handle,
}

impl AuthService {
    /// Executes a change to users or roles through the log, and returns the header for the
    /// response.
    async fn change<T: Message>(
        &self,
        request: &Request<T>,
        command: UserCommand,
    ) -> Result<Option<pb::ResponseHeader>, Status> {
        self.handle.admit(request)?;
        Ok(Some(self.handle.execute(command, request.get_ref().encoded_len()).await?.header()))
    }

    /// Checks a change that could make the caller root, now or once authentication is enabled.
    async fn permit_promotion(&self) -> Result<(), Status> {
        self.handle.service.permit_promotion().await.map_err(to_status)
    }

    /// Makes a linearizable read. Returns the state, and the header for a response from that state.
    async fn read<T>(
        &self,
        request: &Request<T>,
    ) -> Result<(Snapshot, Option<pb::ResponseHeader>), Status> {
        self.handle.admit(request)?;
        let ReadPoint { state, raft_term, .. } = self.handle.read().await?;
        let header = Some(self.handle.responder(raft_term).header(state.revision()));
        Ok((state, header))
    }
}

/// The methods of the gRPC service `Auth`.
impl AuthService {
    pub(crate) async fn auth_enable(
        &self,
        request: Request<pb::AuthEnableRequest>,
    ) -> Result<Response<pb::AuthEnableResponse>, Status> {
        self.handle.admit(&request)?;
        self.permit_promotion().await?;
        let revision = self.handle.service.enable_auth().await.map_err(to_status)?;
        let header = Some(self.handle.header(revision));
        Ok(Response::new(pb::AuthEnableResponse { header }))
    }

    pub(crate) async fn auth_disable(
        &self,
        request: Request<pb::AuthDisableRequest>,
    ) -> Result<Response<pb::AuthDisableResponse>, Status> {
        if self.handle.service.requires_auth() {
            self.permit_root(&request).await?;
            return Err(Status::failed_precondition(
                "authentication cannot be disabled: first restart all members without \
                 --root-password-file",
            ));
        }
        let header = self.change(&request, UserCommand::Disable).await?;
        Ok(Response::new(pb::AuthDisableResponse { header }))
    }

    pub(crate) async fn auth_status(
        &self,
        request: Request<pb::AuthStatusRequest>,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        let (state, header) = self.read(&request).await?;
        let users = state.users();
        let enabled = users.is_enabled();
        let auth_revision = users.revision();
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
    }

    pub(crate) async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        self.handle.admit(&request)?;
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let token = self.handle.service.authenticate(name, password).await.map_err(to_status)?;
        let header = Some(self.handle.header(token.revision));
        Ok(Response::new(pb::AuthenticateResponse { header, token: token.response }))
    }

    pub(crate) async fn user_add(
        &self,
        request: Request<pb::AuthUserAddRequest>,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        let pb::AuthUserAddRequest { name, password, options, hashed_password } =
            request.get_ref().clone();
        if name.is_empty() {
            return Err(ApiError::UserEmpty.into());
        }
        self.permit_root(&request).await?;
        let has_password = !options.is_some_and(|options| options.no_password);
        let password =
            if has_password { Some(self.hash(password, &hashed_password).await?) } else { None };
        let header = self.change(&request, UserCommand::AddUser { name, password }).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    pub(crate) async fn user_get(
        &self,
        request: Request<pb::AuthUserGetRequest>,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        let (state, header) = self.read(&request).await?;
        let name = &request.get_ref().name;
        let is_own = matches!(self.handle.service.caller(), Some(Caller::User { name: own, .. }) if own == name);
        self.handle.permit(&state, if is_own { Access::AnyUser } else { Access::Root })?;
        let roles = state.users().user(name).ok_or(ApiError::UserNotFound)?.roles.clone();
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    pub(crate) async fn user_list(
        &self,
        request: Request<pb::AuthUserListRequest>,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        self.handle.admit(&request)?;
        let handle = self.handle.clone();
        let list = move |ReadPoint { state, raft_term, .. }| {
            let header = Some(handle.responder(raft_term).header(state.revision()));
            let users = state.users().users().map(|(name, _)| name.clone()).collect();
            pb::AuthUserListResponse { header, users }
        };
        let is_long =
            |state: &Snapshot| lists::are_long(state.users().users().map(|(name, _)| name.len()));
        lists::respond(&self.handle, Access::Root, is_long, list).await
    }

    pub(crate) async fn user_delete(
        &self,
        request: Request<pb::AuthUserDeleteRequest>,
    ) -> Result<Response<pb::AuthUserDeleteResponse>, Status> {
        let name = request.get_ref().name.clone();
        let header = self.change(&request, UserCommand::DeleteUser { name }).await?;
        Ok(Response::new(pb::AuthUserDeleteResponse { header }))
    }

    pub(crate) async fn user_change_password(
        &self,
        request: Request<pb::AuthUserChangePasswordRequest>,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } =
            request.get_ref().clone();
        self.permit_root(&request).await?;
        let has_root_role = |user: &User| user.roles.iter().any(|role| role == ROOT);
        if self.handle.service.users().borrow().user(&name).is_some_and(has_root_role) {
            self.permit_promotion().await?;
        }
        let password = self.hash(password, &hashed_password).await?;
        let header = self.change(&request, UserCommand::ChangePassword { name, password }).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    pub(crate) async fn user_grant_role(
        &self,
        request: Request<pb::AuthUserGrantRoleRequest>,
    ) -> Result<Response<pb::AuthUserGrantRoleResponse>, Status> {
        let pb::AuthUserGrantRoleRequest { user, role } = request.get_ref().clone();
        if role == ROOT {
            self.permit_promotion().await?;
        }
        let header = self.change(&request, UserCommand::GrantRole { user, role }).await?;
        Ok(Response::new(pb::AuthUserGrantRoleResponse { header }))
    }

    pub(crate) async fn user_revoke_role(
        &self,
        request: Request<pb::AuthUserRevokeRoleRequest>,
    ) -> Result<Response<pb::AuthUserRevokeRoleResponse>, Status> {
        let pb::AuthUserRevokeRoleRequest { name: user, role } = request.get_ref().clone();
        let header = self.change(&request, UserCommand::RevokeRole { user, role }).await?;
        Ok(Response::new(pb::AuthUserRevokeRoleResponse { header }))
    }

    pub(crate) async fn role_add(
        &self,
        request: Request<pb::AuthRoleAddRequest>,
    ) -> Result<Response<pb::AuthRoleAddResponse>, Status> {
        let name = request.get_ref().name.clone();
        let header = self.change(&request, UserCommand::AddRole { name }).await?;
        Ok(Response::new(pb::AuthRoleAddResponse { header }))
    }

    pub(crate) async fn role_get(
        &self,
        request: Request<pb::AuthRoleGetRequest>,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        let (state, header) = self.read(&request).await?;
        let role = &request.get_ref().role;
        let is_own = match self.handle.service.caller() {
            Some(Caller::User { name, .. }) => {
                state.users().user(name).is_some_and(|user| user.roles.contains(role))
            }
            Some(Caller::Member | Caller::Etcd { .. }) | None => false,
        };
        self.handle.permit(&state, if is_own { Access::AnyUser } else { Access::Root })?;
        let permissions = state.users().role(role).ok_or(ApiError::RoleNotFound)?;
        let key = Bytes::new();
        let range_end = Bytes::from_static(b"\0");
        let everything =
            (role == ROOT).then_some(Permission { reads: true, writes: true, key, range_end });
        let perm = permissions.iter().chain(&everything).map(permission).collect();
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    pub(crate) async fn role_list(
        &self,
        request: Request<pb::AuthRoleListRequest>,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        self.handle.admit(&request)?;
        let handle = self.handle.clone();
        let list = move |ReadPoint { state, raft_term, .. }| {
            let header = Some(handle.responder(raft_term).header(state.revision()));
            let roles = state.users().roles().map(|(name, _)| name.clone()).collect();
            pb::AuthRoleListResponse { header, roles }
        };
        let is_long =
            |state: &Snapshot| lists::are_long(state.users().roles().map(|(name, _)| name.len()));
        lists::respond(&self.handle, Access::Root, is_long, list).await
    }

    pub(crate) async fn role_delete(
        &self,
        request: Request<pb::AuthRoleDeleteRequest>,
    ) -> Result<Response<pb::AuthRoleDeleteResponse>, Status> {
        let name = request.get_ref().role.clone();
        let header = self.change(&request, UserCommand::DeleteRole { name }).await?;
        Ok(Response::new(pb::AuthRoleDeleteResponse { header }))
    }

    pub(crate) async fn role_grant_permission(
        &self,
        request: Request<pb::AuthRoleGrantPermissionRequest>,
    ) -> Result<Response<pb::AuthRoleGrantPermissionResponse>, Status> {
        let pb::AuthRoleGrantPermissionRequest { name: role, perm } = request.get_ref().clone();
        let perm = perm.ok_or(ApiError::PermissionNotGiven)?;
        // Reject an unknown type, which prost's getter would turn into the default, `Read`.
        let (reads, writes) =
            match Type::try_from(perm.perm_type).map_err(|_| ApiError::InvalidAuthMgmt)? {
                Type::Read => (true, false),
                Type::Write => (false, true),
                Type::Readwrite => (true, true),
            };
        let permission = Permission { reads, writes, key: perm.key, range_end: perm.range_end };
        let header =
            self.change(&request, UserCommand::GrantPermission { role, permission }).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }

    pub(crate) async fn role_revoke_permission(
        &self,
        request: Request<pb::AuthRoleRevokePermissionRequest>,
    ) -> Result<Response<pb::AuthRoleRevokePermissionResponse>, Status> {
        let pb::AuthRoleRevokePermissionRequest { role, key, range_end } =
            request.get_ref().clone();
        let header =
            self.change(&request, UserCommand::RevokePermission { role, key, range_end }).await?;
        Ok(Response::new(pb::AuthRoleRevokePermissionResponse { header }))
    }
}

impl AuthService {
    /// Returns the password hash to store: the hash of `password`, or else `hashed_password`, which
    /// the client has computed and encoded in base64. If both are empty, the hash is empty and
    /// matches no password.
    async fn hash(&self, password: String, hashed_password: &str) -> Result<Bytes, Status> {
        if !password.is_empty() {
            return self.handle.service.hash_password(password).await.map_err(to_status);
        }
        STANDARD
            .decode(hashed_password)
            .map(Bytes::from)
            .map_err(|_| Status::unknown(NO_PASSWORD_USER))
    }

    /// Checks that the caller has the role `root`. It is called before a password is hashed, so
    /// that other users cannot cause that expensive work.
    async fn permit_root<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.handle.admit(request)?;
        let state = self.handle.read().await?.state;
        self.handle.permit(&state, Access::Root)
    }
}
