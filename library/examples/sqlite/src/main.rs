//! One member of the replicated bank, with a prompt: see README.md.
#![forbid(unsafe_code)]

mod prompt;

use std::error::Error;
use std::path::PathBuf;
use std::process::exit;

use replicated_sqlite::bank::Bank;
use tenure_runtime::{Member, Options};
use tokio::fs::File;

const USAGE: &str = "usage: replicated-sqlite start|join|import NAME CLUSTER
       replicated-sqlite restore NAME CLUSTER BACKUP";

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Err(error) = run(&arguments).await {
        eprintln!("{error}");
        exit(1);
    }
}

async fn run(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    let [action, name, cluster, rest @ ..] = arguments else { return Err(USAGE.into()) };
    let path = PathBuf::from(format!("{name}.sqlite"));
    let mut options = Options::new(name, format!("{name}.raft"), cluster).max_command_bytes(4096);
    if let Ok(entries) = std::env::var("SNAPSHOT_ENTRIES") {
        let entries = entries.parse()?;
        options = options.snapshot_entries(entries).catch_up_entries(entries / 2);
    }
    match (action.as_str(), rest) {
        ("start", []) => serve(options, Bank::open(&path)?).await?,
        ("join", []) => serve(options.join_existing(true), Bank::open(&path)?).await?,
        ("import", []) => {
            // A file that was just copied here may not be on disk yet. It must be closed again
            // before SQLite locks it.
            let synced = std::fs::File::open(&path).and_then(|file| file.sync_all());
            synced.map_err(|error| format!("{}: {error}", path.display()))?;
            tenure_runtime::import(&options, Bank::open(&path)?).await?;
        }
        ("restore", [backup]) => {
            let backup = File::open(backup).await?;
            tenure_runtime::restore(&options, Bank::open(&path)?, backup).await?;
        }
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

/// Runs a member until the standard input ends, or the member stops.
async fn serve(options: Options, bank: Bank) -> Result<(), Box<dyn Error>> {
    let reader = bank.database().reader()?;
    let member = Member::start(options, bank).await?;
    let watched = member.clone();
    tokio::spawn(async move {
        if let Err(error) = watched.stopped().await {
            eprintln!("{error}");
            exit(1);
        }
    });
    prompt::run(&member, reader).await?;
    Ok(member.shutdown().await?)
}
