//! The command `import`: copies a live cluster into a new one, over the API alone.
//!
//! First [`keys`] copies all keys as of one revision. With `--follow`, each later change is then replayed, while
//! [`leases`] ensures that the leases of the new cluster live as long as those of the old one.

mod keys;
mod leases;

use keys::Copier;
use leases::Leases;
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tenure_api::pb::etcdserverpb::{AuthUserListRequest, RangeRequest, WatchCreateRequest};
use tokio::sync::watch;

use crate::commands::kv::client;
use crate::commands::watch::follow;
use crate::connection::Lasting;
use crate::destination::DestinationOptions;
use crate::operations::NO_END;
use crate::options::Options;
use crate::session::signaled;
use crate::{Failure, exit, print};

/// Arguments of `import`.
#[derive(Clone, Debug, clap::Args)]
#[command(override_usage = "tenure import --endpoints <OLD> [OPTIONS] [NEW]")]
pub struct ImportArguments {
    /// The endpoints of the new cluster, separated by commas
    #[arg(value_name = "NEW", default_value = "127.0.0.1:2379")]
    new: String,
    /// Then replay each change until SIGINT or SIGTERM: the import exits once it has copied all writes before the
    /// signal
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    at: DestinationOptions,
}

/// All keys.
fn everything() -> RangeRequest {
    RangeRequest { key: NO_END.into(), range_end: NO_END.into(), ..RangeRequest::default() }
}

/// `tenure import`.
pub(crate) async fn import(old: &Options, arguments: ImportArguments) -> Result<(), Failure> {
    let new = &arguments.at.options(&arguments.new, old);
    refuse_keys(new).await?;
    eprintln!(
        "Warning: revisions change in an import, so kube-apiserver and other clients that remember them must be restarted. To keep \
         them, start `tenure serve` on etcd's data directory instead."
    );
    let leases = Leases::begin(old, new).await?;
    let mut copier = Copier { old, new, connection: Lasting::begin(new).await?, leases: &leases };
    let copy = async {
        leases.grant_all().await?;
        let (revision, count) = copier.copy_all().await?;
        let leases = leases.count().await;
        print(format!("Copied as of revision {revision}: keys {count}, leases {leases}\n").as_bytes())?;
        tell_what_is_missing(old).await?;
        if arguments.follow { copy_changes(old, &mut copier, revision).await } else { Ok(()) }
    };
    tokio::select! {
        ended = copy => ended,
        failure = leases.keep() => failure,
    }
}

/// The keys of two clusters would be mixed.
async fn refuse_keys(new: &Options) -> Result<(), Failure> {
    let request = RangeRequest { count_only: true, ..everything() };
    let count = async |connection| client(new, connection).range(request.clone()).await;
    match Lasting::begin(new).await?.request(count).await?.get_ref().count {
        0 => Ok(()),
        count => {
            let message =
                format!("the new cluster has {count} keys already: `tenure del '' --prefix` deletes them");
            Err(Failure::new(exit::INVALID_INPUT, message))
        }
    }
}

async fn tell_what_is_missing(old: &Options) -> Result<(), Failure> {
    let list = async |connection| AuthClient::new(connection).user_list(AuthUserListRequest {}).await;
    let users = Lasting::begin(old).await?.request(list).await?.into_inner().users;
    let history = "Not copied, since the API does not have it: the history. The new cluster counts its own revisions, so \
                    clients that remember one (for a watch) must begin again.\n";
    print(history.as_bytes())?;
    if users.is_empty() {
        return Ok(());
    }
    let users = format!(
        "Not copied, since the API does not have their passwords: the users {}, and the roles. \
         `tenure user add` and `tenure role add` add them.\n",
        users.join(", ")
    );
    print(users.as_bytes())
}

/// Replays the changes after a revision, until a signal.
async fn copy_changes(old: &Options, copier: &mut Copier<'_>, revision: i64) -> Result<(), Failure> {
    print(b"Following the changes. When the clients of the old cluster have stopped, end this with SIGINT (Ctrl-C).\n")?;
    let RangeRequest { key, range_end, .. } = everything();
    let request =
        WatchCreateRequest { key, range_end, start_revision: revision + 1, ..WatchCreateRequest::default() };
    let (reached, leases) = (watch::Sender::new(revision), copier.leases);
    let changes = follow(old, request, None, async |response| {
        copier.repeat(&response.events).await?;
        if let Some(last) = response.events.last().and_then(|event| event.kv.as_ref()) {
            reached.send_replace(last.mod_revision);
        }
        Ok(())
    });
    tokio::select! {
        reason = changes => Err(Failure::new(exit::ERROR, reason?)),
        ended = until_level(old, leases, reached.subscribe()) => ended,
    }
}

/// Waits for a signal, and then until everything is copied that was written before it. Each revision has a change, so
/// the last copied change shows the progress.
async fn until_level(
    old: &Options,
    leases: &Leases<'_>,
    mut reached: watch::Receiver<i64>,
) -> Result<(), Failure> {
    signaled().await?;
    let read = async |connection| {
        client(old, connection).range(RangeRequest { count_only: true, ..everything() }).await
    };
    let level = async {
        let response = Lasting::begin(old).await?.request(read).await?;
        let revision = response.get_ref().header.unwrap_or_default().revision;
        // The sender lives as long as the changes are copied.
        let _ = reached.wait_for(|reached| *reached >= revision).await;
        leases.grant_all().await?;
        print(format!("Everything is copied, up to revision {revision}\n").as_bytes())
    };
    tokio::select! {
        done = level => done,
        again = signaled() => again.and(Err(Failure::new(exit::ERROR, "ended before everything was copied"))),
    }
}
