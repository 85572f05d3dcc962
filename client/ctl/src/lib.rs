//! The client commands, with etcdctl's arguments, output and exit codes: `put get del txn compact`,
//! `watch lease lock elect`, `status members hash endpoint member move-leader`,
//! `alarm defrag snapshot`, `check make-mirror`, `auth user role`. Tenure adds
//! `top du who audit kill quota`.
//!
//! etcdctl's commands work with any server of the etcd v3 API. Unlike in etcdctl, an endpoint
//! without a listening server is reported at once instead of after the command's timeout, errors
//! say what to do next, a user's command runs as a [job], and output for a [terminal] is escaped.
//!
//! This crate does not depend on the server, so a change to the server does not rebuild it. It is
//! compiled for size (`docs/internals/design/builds.md`).

#![forbid(unsafe_code)]
#![warn(missing_docs)]
// The modules `stdout` and `stderr` escape what a terminal would execute.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod arguments;
pub mod boolean;
mod commands;
mod connection;
pub mod description;
mod destination;
pub mod dial;
mod discovery;
pub mod duration;
pub mod job;
mod operations;
pub mod options;
mod output;
mod prompt;
mod quote;
mod reading;
pub mod registry;
mod session;
pub mod stderr;
pub mod stdout;
pub mod terminal;
pub mod text_file;
mod tls;
mod znodes;

use std::fmt;
use std::pin::Pin;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use commands::admin;
pub use commands::admin::du::SnapshotUsage;
pub use commands::admin::export::ZnodeExport;
pub use commands::key_restore::KeyRestore;
pub use commands::restore::{MemberArguments, RestoreArguments};
pub use options::Format;
use options::Options;
use tenure_api::pb::etcdserverpb::downgrade_request::DowngradeAction;

/// The implementation of `snapshot restore`, which the binary supplies. An error is a message for
/// the user.
pub type Restore = fn(RestoreArguments) -> Pin<Box<dyn Future<Output = Result<(), String>>>>;

/// The exit codes of etcdctl.
pub mod exit {
    /// The command succeeded.
    pub const SUCCESS: u8 = 0;
    /// The command failed.
    pub const ERROR: u8 = 1;
    /// Authentication failed: the user name or the password is wrong.
    pub const BAD_CONNECTION: u8 = 2;
    /// The input is invalid, such as a malformed transaction on standard input.
    pub const INVALID_INPUT: u8 = 3;
    /// A known option has a value that is not supported.
    pub const BAD_FEATURE: u8 = 4;
    /// A watch was cancelled by the server.
    pub const INTERRUPTED: u8 = 5;
    /// The arguments are invalid, or cannot be combined.
    pub const BAD_ARGUMENTS: u8 = 128;
}

/// The client commands.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Put a key
    Put(WithOptions<operations::PutArguments>),
    /// Get a key or a range of keys
    Get(WithOptions<operations::GetArguments>),
    /// Delete a key or a range of keys
    Del(WithOptions<operations::DelArguments>),
    /// Run several requests as one transaction
    Txn(WithOptions<commands::txn::TxnArguments>),
    /// Remove the history below a revision
    #[command(alias = "compaction")]
    Compact(WithOptions<commands::kv::CompactArguments>),
    /// Print changes of a key or a range of keys as they happen, or run a command for each
    Watch(WithOptions<commands::watch::WatchArguments>),
    /// Manage leases, to which keys can be attached
    #[command(subcommand)]
    Lease(LeaseCommand),
    /// Hold a lock, or run a command while it is held
    Lock(WithOptions<commands::locks::LockArguments>),
    /// Take part in an election, or observe its leaders
    Elect(WithOptions<commands::locks::ElectArguments>),
    /// Show the status of each endpoint: leader, term, index, size
    Status(WithOptions<commands::cluster::StatusArguments>),
    /// Hash each endpoint's keys and their history, to compare them
    Hash(WithOptions<commands::cluster::HashArguments>),
    /// Rank the clients, users and prefixes of the whole cluster by their recent load
    Top(WithOptions<admin::top::TopArguments>),
    /// Show the prefixes and subtrees that take the most space, live and in the history
    Du(WithOptions<admin::du::DuArguments>),
    /// Show the clients that hold or wait for a lock, a leased key or an ephemeral znode
    Who(WithOptions<admin::clients::WhoArguments>),
    /// Find who has written or deleted a key or a znode, in the members' audit logs
    Audit(WithOptions<admin::audit::AuditArguments>),
    /// Close a client's connections, or end its ZooKeeper session
    Kill(WithOptions<admin::clients::KillArguments>),
    /// Limit the size of a prefix, or the write rate of a user
    #[command(subcommand)]
    Quota(admin::quota::QuotaCommand),
    /// Check the health or the status of each endpoint
    #[command(subcommand)]
    Endpoint(EndpointCommand),
    /// List or change the members of the cluster
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another member
    MoveLeader(WithOptions<commands::members::MoveLeaderArguments>),
    /// List or disarm alarms
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Announce that the cluster is to be downgraded to the previous etcd version
    #[command(subcommand)]
    Downgrade(DowngradeCommand),
    /// Have each endpoint defragment its storage, which Tenure does not need
    Defrag(WithOptions<commands::maintenance::DefragArguments>),
    /// Save the state to a file, or restore it
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Check the cluster's performance and memory usage
    #[command(subcommand)]
    Check(CheckCommand),
    /// Copy keys to another cluster, and then each change, until it is stopped
    MakeMirror(WithOptions<commands::mirror::MirrorArguments>),
    /// Enable or disable authentication
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Manage users
    #[command(subcommand)]
    User(UserCommand),
    /// Manage roles, which grant permissions on keys
    #[command(subcommand)]
    Role(RoleCommand),
}

/// The subcommands of `alarm`.
#[derive(Debug, Subcommand)]
pub enum AlarmCommand {
    /// List all alarms
    List(WithOptions<commands::users::NoArguments>),
    /// Disarm all alarms
    Disarm(WithOptions<commands::users::NoArguments>),
}

/// The subcommands of `check`.
#[derive(Debug, Subcommand)]
pub enum CheckCommand {
    /// Put keys for a minute, and assess throughput and latency
    Perf(WithOptions<commands::check::PerfArguments>),
    /// Put many keys, and show how much memory the first endpoint uses for them
    Datascale(WithOptions<commands::check::DatascaleArguments>),
}

/// The subcommands of `downgrade`.
#[derive(Debug, Subcommand)]
pub enum DowngradeCommand {
    /// Check whether the cluster can be downgraded
    Validate(WithOptions<commands::maintenance::DowngradeArguments>),
    /// Announce a downgrade
    Enable(WithOptions<commands::maintenance::DowngradeArguments>),
    /// Cancel the downgrade
    Cancel(WithOptions<commands::users::NoArguments>),
}

/// The subcommands of `snapshot`.
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save the state to an etcd database file, which etcdutl can restore
    Save(WithOptions<commands::snapshots::SaveArguments>),
    /// Create the data directory of a new member from a snapshot of etcd or Tenure
    Restore(WithOptions<RestoreArguments>),
    /// Show a snapshot's hash, revision, number of keys, size and format version
    Status(WithOptions<commands::snapshots::StatusArguments>),
}

/// The subcommands of `auth`.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Enable authentication
    Enable(WithOptions<commands::users::NoArguments>),
    /// Disable authentication
    Disable(WithOptions<commands::users::NoArguments>),
    /// Show whether authentication is enabled
    Status(WithOptions<commands::users::NoArguments>),
}

/// The subcommands of `user`.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user
    Add(WithOptions<commands::users::AddArguments>),
    /// Delete a user
    Delete(WithOptions<commands::users::UserArguments>),
    /// Show the roles of a user
    Get(WithOptions<commands::users::GetArguments>),
    /// List all users
    List(WithOptions<commands::users::NoArguments>),
    /// Change the password of a user
    Passwd(WithOptions<commands::users::PasswordArguments>),
    /// Grant a role to a user
    GrantRole(WithOptions<commands::users::GrantArguments>),
    /// Revoke a role from a user
    RevokeRole(WithOptions<commands::users::GrantArguments>),
}

/// The subcommands of `role`.
#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Add a role
    Add(WithOptions<commands::users::RoleArguments>),
    /// Delete a role
    Delete(WithOptions<commands::users::RoleArguments>),
    /// Show the permissions of a role
    Get(WithOptions<commands::users::RoleArguments>),
    /// List all roles
    List(WithOptions<commands::users::NoArguments>),
    /// Grant a role permission to read or write keys
    GrantPermission(WithOptions<commands::users::GrantPermissionArguments>),
    /// Revoke a permission from a role
    RevokePermission(WithOptions<commands::users::RevokePermissionArguments>),
}

/// The subcommands of `lease`.
#[derive(Debug, Subcommand)]
pub enum LeaseCommand {
    /// Grant a lease that expires after this many seconds unless it is renewed
    Grant(WithOptions<commands::leases::GrantArguments>),
    /// Revoke a lease, which deletes its keys
    Revoke(WithOptions<commands::leases::LeaseArguments>),
    /// Show the remaining TTL of a lease
    #[command(name = "timetolive")]
    TimeToLive(WithOptions<commands::leases::TimeToLiveArguments>),
    /// List all leases
    List(WithOptions<commands::leases::ListArguments>),
    /// Renew a lease, repeatedly
    KeepAlive(WithOptions<commands::leases::KeepAliveArguments>),
}

/// The subcommands of `endpoint`.
#[derive(Debug, Subcommand)]
pub enum EndpointCommand {
    /// Check whether each endpoint can do a linearizable read, without an alarm
    Health(WithOptions<commands::cluster::HealthArguments>),
    /// The same as `tenure status`
    Status(WithOptions<commands::cluster::StatusArguments>),
    /// The same as `tenure hash`
    #[command(name = "hashkv")]
    Hash(WithOptions<commands::cluster::HashArguments>),
}

/// The subcommands of `member`.
#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the members of the cluster
    List(WithOptions<commands::cluster::MembersArguments>),
    /// Add a member, and print the settings to start it with
    Add(WithOptions<commands::members::AddArguments>),
    /// Remove a member permanently
    Remove(WithOptions<commands::members::RemoveArguments>),
    /// Change the peer URLs of a member
    Update(WithOptions<commands::members::UpdateArguments>),
    /// Set the election priority of a member: the healthy voter with the highest one leads
    SetPriority(WithOptions<commands::members::PriorityArguments>),
    /// Promote a learner that has caught up to a voter
    Promote(WithOptions<commands::members::PromoteArguments>),
    /// Replace a voter by a learner that has caught up, in one step
    Replace(WithOptions<commands::members::ReplaceArguments>),
}

/// A command's own arguments, and the options of all client commands.
#[derive(Debug, Args)]
pub struct WithOptions<A: Args> {
    /// The arguments of this command.
    #[command(flatten)]
    pub arguments: A,
    /// The options that all client commands share.
    #[command(flatten)]
    pub options: Options,
}

/// The failure of a command: an exit code and, unless already reported, an error message.
#[derive(Debug)]
pub struct Failure {
    exit_code: u8,
    message: Option<String>,
}

impl Failure {
    fn new(exit_code: u8, message: impl Into<String>) -> Self {
        Self { exit_code, message: Some(message.into()) }
    }

    /// Prefixes the message with `what`, a description of the failed operation.
    fn within(self, what: &str) -> Self {
        Self { message: self.message.map(|message| format!("{what} ({message})")), ..self }
    }

    /// Adds a line to the message.
    fn followed_by(self, line: &str) -> Self {
        Self { message: self.message.map(|message| format!("{message}\n{line}")), ..self }
    }

    /// Creates a failure without a message, for an error that has already been printed.
    fn silent(exit_code: u8) -> Self {
        Self { exit_code, message: None }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message.as_ref().map_or(Ok(()), |message| write!(f, "Error: {message}"))
    }
}

/// Runs a client command, and returns its exit code. Results are printed to standard output, and
/// errors to standard error.
pub fn main(command: ClientCommand, restore: Restore, usage: SnapshotUsage) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return report(&Failure::new(exit::ERROR, format!("cannot start: {error}"))),
    };
    match runtime.block_on(run(command, restore, usage)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => report(&failure),
    }
}

fn report(failure: &Failure) -> ExitCode {
    if failure.message.is_some() {
        stderr::print_line(&failure.to_string());
    }
    ExitCode::from(failure.exit_code)
}

async fn run(
    command: ClientCommand,
    restore: Restore,
    usage: SnapshotUsage,
) -> Result<(), Failure> {
    match command {
        ClientCommand::Put(put) => commands::kv::put(&put.options, put.arguments).await,
        ClientCommand::Get(get) => commands::kv::get(&get.options, get.arguments).await,
        ClientCommand::Del(del) => commands::kv::del(&del.options, del.arguments).await,
        ClientCommand::Txn(txn) => commands::txn::txn(&txn.options, &txn.arguments).await,
        ClientCommand::Compact(compact) => {
            commands::kv::compact(&compact.options, &compact.arguments).await
        }
        ClientCommand::Watch(watch) if watch.arguments.interactive => {
            commands::watch_lines::watch_lines(&watch.options).await
        }
        ClientCommand::Watch(watch) => {
            commands::watch::watch(&watch.options, watch.arguments, None).await
        }
        ClientCommand::Lease(command) => run_lease(command).await,
        ClientCommand::Lock(lock) => commands::locks::lock(&lock.options, lock.arguments).await,
        ClientCommand::Elect(elect) => {
            commands::locks::elect(&elect.options, elect.arguments).await
        }
        ClientCommand::Status(status)
        | ClientCommand::Endpoint(EndpointCommand::Status(status)) => {
            commands::cluster::status(&status.options, &status.arguments).await
        }
        ClientCommand::Endpoint(EndpointCommand::Health(health)) => {
            commands::cluster::health(&health.options, &health.arguments).await
        }
        ClientCommand::Member(command) => run_member(command).await,
        ClientCommand::Top(top) => admin::top::top(&top.options, &top.arguments).await,
        ClientCommand::Du(du) => admin::du::du(&du.options, &du.arguments, usage).await,
        ClientCommand::Who(who) => admin::clients::who(&who.options, &who.arguments).await,
        ClientCommand::Audit(audit) => admin::audit::audit(&audit.options, &audit.arguments),
        ClientCommand::Kill(kill) => admin::clients::kill(&kill.options, &kill.arguments).await,
        ClientCommand::Quota(command) => admin::quota::run(command).await,
        ClientCommand::Alarm(AlarmCommand::List(list)) => {
            commands::maintenance::list_alarms(&list.options).await
        }
        ClientCommand::Alarm(AlarmCommand::Disarm(disarm)) => {
            commands::maintenance::disarm(&disarm.options).await
        }
        ClientCommand::Downgrade(command) => run_downgrade(command).await,
        ClientCommand::Defrag(defrag) => {
            commands::maintenance::defragment(&defrag.options, &defrag.arguments).await
        }
        ClientCommand::Snapshot(SnapshotCommand::Save(save)) => {
            commands::snapshots::save(&save.options, &save.arguments).await
        }
        ClientCommand::Snapshot(SnapshotCommand::Restore(command)) => {
            restore(command.arguments).await.map_err(|why| Failure::new(exit::ERROR, why))
        }
        ClientCommand::Snapshot(SnapshotCommand::Status(status)) => {
            commands::snapshots::status(&status.options, &status.arguments)
        }
        ClientCommand::Check(CheckCommand::Perf(perf)) => {
            commands::check::perf(&perf.options, perf.arguments).await
        }
        ClientCommand::Check(CheckCommand::Datascale(scale)) => {
            commands::check::datascale(&scale.options, scale.arguments).await
        }
        ClientCommand::MakeMirror(mirror) => {
            commands::mirror::make_mirror(&mirror.options, mirror.arguments).await
        }
        ClientCommand::Auth(command) => run_auth(command).await,
        ClientCommand::User(command) => run_user(command).await,
        ClientCommand::Role(command) => run_role(command).await,
        ClientCommand::MoveLeader(moved) => {
            commands::members::move_leader(&moved.options, &moved.arguments).await
        }
        ClientCommand::Hash(hash) | ClientCommand::Endpoint(EndpointCommand::Hash(hash)) => {
            commands::cluster::hash(&hash.options, &hash.arguments).await
        }
    }
}

async fn run_member(command: MemberCommand) -> Result<(), Failure> {
    use commands::{cluster, members};
    match command {
        MemberCommand::List(it) => cluster::members(&it.options, &it.arguments).await,
        MemberCommand::Add(it) => members::add(&it.options, &it.arguments).await,
        MemberCommand::Remove(it) => members::remove(&it.options, &it.arguments).await,
        MemberCommand::Update(it) => members::update(&it.options, &it.arguments).await,
        MemberCommand::SetPriority(it) => members::set_priority(&it.options, &it.arguments).await,
        MemberCommand::Promote(it) => members::promote(&it.options, &it.arguments).await,
        MemberCommand::Replace(it) => members::replace(&it.options, &it.arguments).await,
    }
}

async fn run_lease(command: LeaseCommand) -> Result<(), Failure> {
    match command {
        LeaseCommand::Grant(grant) => {
            commands::leases::grant(&grant.options, &grant.arguments).await
        }
        LeaseCommand::Revoke(revoke) => {
            commands::leases::revoke(&revoke.options, &revoke.arguments).await
        }
        LeaseCommand::TimeToLive(asked) => {
            commands::leases::time_to_live(&asked.options, &asked.arguments).await
        }
        LeaseCommand::List(list) => commands::leases::list(&list.options).await,
        LeaseCommand::KeepAlive(kept) => {
            commands::leases::keep_alive(&kept.options, &kept.arguments).await
        }
    }
}

async fn run_downgrade(command: DowngradeCommand) -> Result<(), Failure> {
    use DowngradeAction::{Cancel, Enable, Validate};
    match command {
        DowngradeCommand::Validate(validate) => {
            commands::maintenance::downgrade(
                &validate.options,
                Validate,
                &validate.arguments.target_version,
            )
            .await
        }
        DowngradeCommand::Enable(enable) => {
            commands::maintenance::downgrade(
                &enable.options,
                Enable,
                &enable.arguments.target_version,
            )
            .await
        }
        DowngradeCommand::Cancel(cancel) => {
            commands::maintenance::downgrade(&cancel.options, Cancel, "").await
        }
    }
}

async fn run_auth(command: AuthCommand) -> Result<(), Failure> {
    match command {
        AuthCommand::Enable(enable) => commands::users::enable(&enable.options).await,
        AuthCommand::Disable(disable) => commands::users::disable(&disable.options).await,
        AuthCommand::Status(status) => commands::users::status(&status.options).await,
    }
}

async fn run_user(command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::Add(add) => commands::users::add(&add.options, &add.arguments).await,
        UserCommand::Delete(delete) => {
            commands::users::delete(&delete.options, &delete.arguments).await
        }
        UserCommand::Get(get) => commands::users::get(&get.options, &get.arguments).await,
        UserCommand::List(list) => commands::users::list(&list.options).await,
        UserCommand::Passwd(change) => {
            commands::users::change_password(&change.options, &change.arguments).await
        }
        UserCommand::GrantRole(grant) => {
            commands::users::grant_role(&grant.options, &grant.arguments).await
        }
        UserCommand::RevokeRole(revoke) => {
            commands::users::revoke_role(&revoke.options, &revoke.arguments).await
        }
    }
}

async fn run_role(command: RoleCommand) -> Result<(), Failure> {
    match command {
        RoleCommand::Add(add) => commands::users::role_add(&add.options, &add.arguments).await,
        RoleCommand::Delete(delete) => {
            commands::users::role_delete(&delete.options, &delete.arguments).await
        }
        RoleCommand::Get(get) => commands::users::role_get(&get.options, &get.arguments).await,
        RoleCommand::List(list) => commands::users::role_list(&list.options).await,
        RoleCommand::GrantPermission(grant) => {
            commands::users::grant_permission(&grant.options, &grant.arguments).await
        }
        RoleCommand::RevokePermission(revoke) => {
            commands::users::revoke_permission(&revoke.options, &revoke.arguments).await
        }
    }
}

/// Writes a command's output to standard output, all at once.
fn print(output: &[u8]) -> Result<(), Failure> {
    let cannot = |error| Failure::new(exit::ERROR, format!("cannot write the output: {error}"));
    stdout::write(output).map_err(cannot)
}
