//! The history that an archive records, for one kind of state machine.
//!
//! Two rounds each write every kind of state. All members have the first round in a checkpoint, and
//! the continuous backup has it in its base. The members differ in the second round:
//!
//! - `a` has it in a checkpoint too, which it has taken for the backup file.
//! - `b` has it only in its log, and in its database's receipts.
//! - `c` lacks it, so a later release applies it from the entries that this one has written.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tenure_backup::Settings;
use tenure_runtime::Member;

use crate::Fallible;
use crate::cluster::{Cluster, NAMES, TIME_LIMIT, eventually, stop};
use crate::machines::{Deposit, Machine};
use crate::report::{Reply, Report, Request};

/// Records the machine `M` in its directory below `root`.
pub(crate) async fn record<M: Machine>(root: &Path) -> Fallible<()> {
    let directory = root.join(M::DIRECTORY);
    let cluster = Cluster::new(&directory);
    let members = cluster.start::<M>(&NAMES, |options| options.snapshot_entries(4)).await?;
    members[0].set_election_priority(members[0].id(), 5).await?;
    let mut requests = write_round(&members[0], 1).await?;
    for member in &members {
        take_checkpoint(member).await?;
    }
    stop(&members).await?;

    let members = cluster.start::<M>(&NAMES[..2], |options| options).await?;
    let [a, b] = &members[..] else { unreachable!("two members have started") };
    // The leader takes a checkpoint for the base of the backup.
    eventually("a leads", async || Ok(a.leadership().borrow().is_leader)).await?;
    fs::create_dir(directory.join("bucket"))?;
    let backup = cluster.continuous_backup()?;
    let mut settings = Settings::default();
    settings.interval = Duration::from_millis(50);
    let write = async || -> Fallible<_> {
        let flush = async || Ok(backup.flush(a, settings, TIME_LIMIT).await);
        eventually("the backup has a base", flush).await?;
        let requests = write_round(a, 2).await?;
        eventually("the backup has all entries", flush).await?;
        Ok(requests)
    };
    let first_index = checkpoint_index(b).await?;
    requests.extend(tokio::select! {
        result = backup.upload(a.clone(), settings) => {
            return Err(format!("the uploads have ended: {result:?}").into());
        }
        requests = write() => requests?,
    });
    let mut file = Vec::new();
    a.backup(&mut file).await?;
    fs::write(directory.join("backup"), file)?;

    let report = Report::of(a, &requests).await?;
    assert_eq!(Report::of(b, &requests).await?, report, "the members agree");
    assert_eq!(checkpoint_index(b).await?, first_index, "b has the second round only in its log");
    fs::write(directory.join("report.json"), serde_json::to_string_pretty(&report)?)?;
    stop(&members).await
}

/// Writes every kind of state, and returns the requests that a retry must not execute.
async fn write_round<M: Machine>(member: &Member<M>, round: i64) -> Fallible<Vec<Request>> {
    let deposit = |amount| Deposit { account: format!("account {round}"), amount };
    let once = |session, sequence, amount| Request::InSession {
        session,
        sequence,
        deposit: deposit(amount),
    };
    let with_key =
        |amount| Request::WithKey { key: format!("key {round}"), deposit: deposit(amount) };
    assert_eq!(member.propose(deposit(100 * round)).await?, Ok(100 * round));
    let open = member.open_session().await?;
    let rejected = member.open_session().await?;
    let closed = member.open_session().await?;
    let mut requests = vec![
        once(open, 1, 1),
        once(open, 2, 2),
        once(rejected, 1, -1_000),
        once(closed, 1, 3),
        with_key(4),
    ];
    for request in &requests {
        assert!(matches!(request.send(member).await?, Reply::Output(_)), "{request:?}");
    }
    member.close_session(closed).await?;
    // These would be executed if the closing or the key's fingerprint were lost.
    requests.extend([once(closed, 2, 5), with_key(6)]);
    Ok(requests)
}

/// Proposes commands until `member` has a checkpoint with all earlier entries.
async fn take_checkpoint<M: Machine>(member: &Member<M>) -> Fallible<()> {
    member.read(|_| ()).await?;
    let applied = member.status().await?.raft.last_applied.0;
    eventually("there is a checkpoint", async || {
        let filler = Deposit { account: "filler".to_owned(), amount: 1 };
        assert!(member.propose(filler).await?.is_ok());
        Ok(checkpoint_index(member).await? >= applied)
    })
    .await
}

async fn checkpoint_index<M: Machine>(member: &Member<M>) -> Fallible<u64> {
    Ok(member.status().await?.checkpoint_index.0)
}
