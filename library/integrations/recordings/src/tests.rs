//! Opens every archive with this release, and compares its content with the recorded report.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::tempdir;
use tenure_backup::Target;
use tenure_runtime::restore;

use crate::cluster::{Cluster, NAMES, stop};
use crate::machines::{Deposit, InMemory, Machine, OnRedb, OnSqlite};
use crate::report::{Reply, Report, Request};
use crate::{ARCHIVES, Fallible, record_archive, tar};

#[tokio::test]
async fn a_machine_in_memory_opens_the_files_of_every_release() -> Fallible<()> {
    check_archives::<InMemory>(&archives()?).await
}

#[tokio::test]
async fn sqlite_opens_the_files_of_every_release() -> Fallible<()> {
    check_archives::<OnSqlite>(&archives()?).await
}

#[tokio::test]
async fn redb_opens_the_files_of_every_release() -> Fallible<()> {
    let mut archives = archives()?;
    // That release has no adapter for redb.
    archives.retain(|path| !path.ends_with("0.1.0.tar.gz"));
    check_archives::<OnRedb>(&archives).await
}

/// Keeps the recorder working between two releases.
#[tokio::test]
async fn this_release_can_be_recorded() -> Fallible<()> {
    let directory = tempdir()?;
    let archives = [directory.path().join("new.tar.gz")];
    record_archive(&archives[0]).await?;
    check_archives::<InMemory>(&archives).await?;
    check_archives::<OnSqlite>(&archives).await?;
    check_archives::<OnRedb>(&archives).await
}

fn archives() -> Fallible<Vec<PathBuf>> {
    fs::read_dir(ARCHIVES)?.map(|entry| Ok(entry?.path())).collect()
}

async fn check_archives<M: Machine>(archives: &[PathBuf]) -> Fallible<()> {
    assert!(!archives.is_empty());
    for archive in archives {
        println!("opening {} in {}", M::DIRECTORY, archive.display());
        let files = tempdir()?;
        tar(archive, files.path(), &["--extract", "--gzip"])?;
        Box::pin(check_files::<M>(&files.path().join(M::DIRECTORY))).await?;
    }
    Ok(())
}

async fn check_files<M: Machine>(directory: &Path) -> Fallible<()> {
    let expected: Report = serde_json::from_slice(&fs::read(directory.join("report.json"))?)?;
    let recorded = Cluster::new(directory);
    for found in check_cluster::<M>(&recorded, &expected, "the members").await? {
        assert_eq!(found.members, expected.members);
    }

    let backup = fs::read(directory.join("backup"))?;
    let restored = Cluster::new(&directory.join("from-file"));
    for name in NAMES {
        let (options, machine) = restored.prepare::<M>(name).await?;
        restore(&options, machine, &backup[..]).await?;
    }
    check_cluster::<M>(&restored, &expected, "the backup file").await?;

    let backup = recorded.continuous_backup()?;
    let restored = Cluster::new(&directory.join("from-bucket"));
    for name in NAMES {
        let (options, machine) = restored.prepare::<M>(name).await?;
        backup.restore(&options, machine, None, Target::Latest).await?;
    }
    check_cluster::<M>(&restored, &expected, "the continuous backup").await?;
    Ok(())
}

/// Checks that all members have the expected content and accept a write. Returns their reports.
async fn check_cluster<M: Machine>(
    cluster: &Cluster,
    expected: &Report,
    source: &str,
) -> Fallible<Vec<Report>> {
    println!("checking {source}");
    let members = cluster.start::<M>(&NAMES, |options| options).await?;
    let mut reports = Vec::new();
    for member in &members {
        let found = Report::of(member, expected.retries.iter().map(|(it, _)| it)).await?;
        assert_eq!(found.retries, expected.retries);
        assert_eq!(found.rows, expected.rows);
        // Only a higher feature level may hash a state in another way.
        if expected.feature_level == M::FEATURE_LEVEL {
            assert_eq!(found.state_hash, expected.state_hash);
        }
        reports.push(found);
    }
    for (balance, member) in (1..).zip(&members) {
        let deposit = Deposit { account: "new".to_owned(), amount: 1 };
        let request = Request::WithKey { key: format!("new {balance}"), deposit };
        assert_eq!(request.send(member).await?, Reply::Output(Ok(balance)));
    }
    stop(&members).await?;
    Ok(reports)
}
