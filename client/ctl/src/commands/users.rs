//! The commands `auth`, `user` and `role`.

use tenure_api::ApiError;
use tenure_api::pb::authpb::permission::Type;
use tenure_api::pb::authpb::{Permission, UserAddOptions};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tonic::{Response, Status};

use crate::boolean::GoBool;
use crate::connection::{self, Connection, Kind};
use crate::operations::key_range;
use crate::options::Options;
use crate::output::{UserPrinter, range};
use crate::prompt::{ask, read_line};
use crate::stdout::one_line_text;
use crate::{Failure, exit, print};

/// Arguments of commands that take none.
#[derive(Clone, Debug, clap::Args)]
pub struct NoArguments {}

/// Arguments of `user add`.
#[derive(Clone, Debug, clap::Args)]
pub struct AddArguments {
    /// The name, or the name and the password: NAME:PASSWORD
    #[arg(value_name = "NAME")]
    name: String,
    /// The password; prompted for if it is not given
    #[arg(long, value_name = "PASSWORD", default_value = "")]
    new_user_password: String,
    /// The user authenticates only with a client certificate
    #[arg(long)]
    no_password: bool,
    /// Prompt for the password twice; with `false`, read it from one line of standard input
    #[arg(long, go_bool = true)]
    interactive: bool,
}

/// Arguments of `user passwd`.
#[derive(Clone, Debug, clap::Args)]
pub struct PasswordArguments {
    /// The user
    #[arg(value_name = "NAME")]
    name: String,
    /// Prompt for the password twice; with `false`, read it from one line of standard input
    #[arg(long, go_bool = true)]
    interactive: bool,
}

/// The argument that names a user.
#[derive(Clone, Debug, clap::Args)]
pub struct UserArguments {
    /// The user
    #[arg(value_name = "USER")]
    name: String,
}

/// Arguments of `user get`.
#[derive(Clone, Debug, clap::Args)]
pub struct GetArguments {
    #[command(flatten)]
    user: UserArguments,
    /// Show the permissions of the user's roles, too
    #[arg(long)]
    detail: bool,
}

/// The argument that names a role.
#[derive(Clone, Debug, clap::Args)]
pub struct RoleArguments {
    /// The role
    #[arg(value_name = "ROLE")]
    role: String,
}

/// Arguments of `user grant-role` and `user revoke-role`.
#[derive(Clone, Debug, clap::Args)]
pub struct GrantArguments {
    #[command(flatten)]
    user: UserArguments,
    #[command(flatten)]
    role: RoleArguments,
}

/// The arguments that select the keys to which a permission applies.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct KeysArguments {
    /// The key, or the first and the end of a range of keys
    #[arg(value_name = "KEY", num_args = 1..=2, required = true)]
    keys: Vec<std::ffi::OsString>,
    /// All keys with this prefix
    #[arg(long)]
    prefix: bool,
    /// All keys from this one on
    #[arg(long)]
    from_key: bool,
}

/// Arguments of `role grant-permission`.
#[derive(Clone, Debug, clap::Args)]
pub struct GrantPermissionArguments {
    #[command(flatten)]
    role: RoleArguments,
    /// The role's access to the keys: read, write or readwrite
    #[arg(value_name = "PERMISSION")]
    kind: String,
    #[command(flatten)]
    keys: KeysArguments,
}

/// Arguments of `role revoke-permission`.
#[derive(Clone, Debug, clap::Args)]
pub struct RevokePermissionArguments {
    #[command(flatten)]
    role: RoleArguments,
    #[command(flatten)]
    keys: KeysArguments,
}

/// Sends a request to the Auth service.
async fn call<T>(
    options: &Options,
    kind: Kind,
    request: impl AsyncFn(AuthClient<Connection>) -> Result<Response<T>, Status>,
) -> Result<T, Failure> {
    let call = async |connection| {
        request(
            AuthClient::new(connection).max_decoding_message_size(options.receive_limit_bytes()),
        )
        .await
    };
    Ok(connection::request(options, kind, call).await?.into_inner())
}

/// Runs `tenure auth enable`. If the user `root` lacks the role `root`, creates and grants the role
/// first.
pub(crate) async fn enable(options: &Options) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let enabled = call(options, Kind::Write, async |mut auth| {
        let refused = match auth.auth_enable(pb::AuthEnableRequest {}).await {
            Err(status) if status.message() == ApiError::RootRoleNotExist.message() => status,
            outcome => return outcome,
        };
        let role = pb::AuthRoleAddRequest { name: "root".into() };
        match auth.role_add(role).await {
            Err(status) if status.message() != ApiError::RoleAlreadyExist.message() => {
                return Err(status);
            }
            Ok(_) | Err(_) => {}
        }
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        auth.user_grant_role(grant).await.map_err(|_| refused)?;
        auth.auth_enable(pb::AuthEnableRequest {}).await
    });
    print(&printer.done(enabled.await?.header.as_ref(), "Authentication Enabled"))
}

/// Runs `tenure auth disable`.
pub(crate) async fn disable(options: &Options) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let disable =
        async |mut auth: AuthClient<_>| auth.auth_disable(pb::AuthDisableRequest {}).await;
    let response = call(options, Kind::Write, disable).await?;
    print(&printer.done(response.header.as_ref(), "Authentication Disabled"))
}

/// Runs `tenure auth status`.
pub(crate) async fn status(options: &Options) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let status = async |mut auth: AuthClient<_>| auth.auth_status(pb::AuthStatusRequest {}).await;
    print(&printer.status(&call(options, Kind::Read, status).await?))
}

/// Runs `tenure user add`.
pub(crate) async fn add(options: &Options, arguments: &AddArguments) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let AddArguments { name, new_user_password, no_password, interactive } = arguments;
    let (name, password) = match name.split_once(':') {
        _ if *no_password => (name.as_str(), String::new()),
        _ if !new_user_password.is_empty() => (name.as_str(), new_user_password.clone()),
        Some(("", _)) => {
            return Err(Failure::new(exit::BAD_ARGUMENTS, "empty user name is not allowed"));
        }
        Some((name, password)) => (name, password.to_owned()),
        None => (name.as_str(), new_password(name, *interactive)?),
    };
    let request = pb::AuthUserAddRequest {
        name: name.to_owned(),
        password,
        options: Some(UserAddOptions { no_password: *no_password }),
        ..pb::AuthUserAddRequest::default()
    };
    let response =
        call(options, Kind::Write, async |mut auth| auth.user_add(request.clone()).await).await?;
    print(&printer.done(response.header.as_ref(), &format!("User {name} created")))
}

/// Runs `tenure user delete`.
pub(crate) async fn delete(options: &Options, arguments: &UserArguments) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let name = &arguments.name;
    let request = pb::AuthUserDeleteRequest { name: name.clone() };
    let response =
        call(options, Kind::Write, async |mut auth| auth.user_delete(request.clone()).await)
            .await?;
    print(&printer.done(response.header.as_ref(), &format!("User {name} deleted")))
}

/// Runs `tenure user get`.
pub(crate) async fn get(options: &Options, arguments: &GetArguments) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let name = &arguments.user.name;
    let request = pb::AuthUserGetRequest { name: name.clone() };
    let user =
        call(options, Kind::Read, async |mut auth| auth.user_get(request.clone()).await).await?;
    if !arguments.detail {
        return print(&printer.user(user.header.as_ref(), name, &user.roles));
    }
    print(format!("User: {}\n", one_line_text(name)).as_bytes())?;
    for role in user.roles {
        print(b"\n")?;
        role_get(options, &RoleArguments { role }).await?;
    }
    Ok(())
}

/// Runs `tenure user list`.
pub(crate) async fn list(options: &Options) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let list = async |mut auth: AuthClient<_>| auth.user_list(pb::AuthUserListRequest {}).await;
    let response = call(options, Kind::Read, list).await?;
    print(&printer.names(response.header.as_ref(), "users", &response.users))
}

/// Runs `tenure user passwd`.
pub(crate) async fn change_password(
    options: &Options,
    arguments: &PasswordArguments,
) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let PasswordArguments { name, interactive } = arguments;
    let request = pb::AuthUserChangePasswordRequest {
        name: name.clone(),
        password: new_password(name, *interactive)?,
        ..pb::AuthUserChangePasswordRequest::default()
    };
    let change = async |mut auth: AuthClient<_>| auth.user_change_password(request.clone()).await;
    let response = call(options, Kind::Write, change).await?;
    print(&printer.done(response.header.as_ref(), "Password updated"))
}

/// Runs `tenure user grant-role`.
pub(crate) async fn grant_role(
    options: &Options,
    arguments: &GrantArguments,
) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let user = &arguments.user.name;
    let role = &arguments.role.role;
    let request = pb::AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
    let grant = async |mut auth: AuthClient<_>| auth.user_grant_role(request.clone()).await;
    let response = call(options, Kind::Write, grant).await?;
    print(
        &printer.done(response.header.as_ref(), &format!("Role {role} is granted to user {user}")),
    )
}

/// Runs `tenure user revoke-role`.
pub(crate) async fn revoke_role(
    options: &Options,
    arguments: &GrantArguments,
) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let name = &arguments.user.name;
    let role = &arguments.role.role;
    let request = pb::AuthUserRevokeRoleRequest { name: name.clone(), role: role.clone() };
    let revoke = async |mut auth: AuthClient<_>| auth.user_revoke_role(request.clone()).await;
    let response = call(options, Kind::Write, revoke).await?;
    print(
        &printer
            .done(response.header.as_ref(), &format!("Role {role} is revoked from user {name}")),
    )
}

/// Runs `tenure role add`.
pub(crate) async fn role_add(options: &Options, arguments: &RoleArguments) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let name = &arguments.role;
    let request = pb::AuthRoleAddRequest { name: name.clone() };
    let response =
        call(options, Kind::Write, async |mut auth| auth.role_add(request.clone()).await).await?;
    print(&printer.done(response.header.as_ref(), &format!("Role {name} created")))
}

/// Runs `tenure role delete`.
pub(crate) async fn role_delete(
    options: &Options,
    arguments: &RoleArguments,
) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let role = &arguments.role;
    let request = pb::AuthRoleDeleteRequest { role: role.clone() };
    let response =
        call(options, Kind::Write, async |mut auth| auth.role_delete(request.clone()).await)
            .await?;
    print(&printer.done(response.header.as_ref(), &format!("Role {role} deleted")))
}

/// Runs `tenure role get`.
pub(crate) async fn role_get(options: &Options, arguments: &RoleArguments) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let role = &arguments.role;
    let request = pb::AuthRoleGetRequest { role: role.clone() };
    let response =
        call(options, Kind::Read, async |mut auth| auth.role_get(request.clone()).await).await?;
    print(&printer.role(role, &response))
}

/// Runs `tenure role list`.
pub(crate) async fn role_list(options: &Options) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let list = async |mut auth: AuthClient<_>| auth.role_list(pb::AuthRoleListRequest {}).await;
    let response = call(options, Kind::Read, list).await?;
    print(&printer.names(response.header.as_ref(), "roles", &response.roles))
}

/// Runs `tenure role grant-permission`.
pub(crate) async fn grant_permission(
    options: &Options,
    arguments: &GrantPermissionArguments,
) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let name = &arguments.role.role;
    let KeysArguments { keys, prefix, from_key } = arguments.keys.clone();
    let (key, range_end) = key_range(keys, prefix, from_key)?;
    let perm_type = Type::from_str_name(&arguments.kind.to_ascii_uppercase()).ok_or_else(|| {
        Failure::new(exit::BAD_ARGUMENTS, format!("invalid permission type: {}", arguments.kind))
    })?;
    let perm = Some(Permission { perm_type: perm_type.into(), key, range_end });
    let request = pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm };
    let grant = async |mut auth: AuthClient<_>| auth.role_grant_permission(request.clone()).await;
    let response = call(options, Kind::Write, grant).await?;
    print(&printer.done(response.header.as_ref(), &format!("Role {name} updated")))
}

/// Runs `tenure role revoke-permission`.
pub(crate) async fn revoke_permission(
    options: &Options,
    arguments: &RevokePermissionArguments,
) -> Result<(), Failure> {
    let printer = UserPrinter::new(options)?;
    let role = &arguments.role.role;
    let KeysArguments { keys, prefix, from_key } = arguments.keys.clone();
    let (key, range_end) = key_range(keys, prefix, from_key)?;
    let what = if range_end.is_empty() { "key" } else { "range" };
    let text =
        format!("Permission of {what} {} is revoked from role {role}", range(&key, &range_end));
    let request = pb::AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end };
    let revoke = async |mut auth: AuthClient<_>| auth.role_revoke_permission(request.clone()).await;
    let response = call(options, Kind::Write, revoke).await?;
    print(&printer.done(response.header.as_ref(), &text))
}

/// Reads a new password: by prompting twice if `is_interactive`, and otherwise from one line of
/// standard input.
fn new_password(user: &str, is_interactive: bool) -> Result<String, Failure> {
    if !is_interactive {
        return read_line();
    }
    let password = ask(&format!("Password of {user}: "))?;
    if ask(&format!("Type password of {user} again for confirmation: "))? != password {
        return Err(Failure::new(exit::BAD_ARGUMENTS, "given passwords are different"));
    }
    Ok(password)
}
