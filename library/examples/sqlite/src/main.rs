//! A prompt for a replicated SQLite database: see README.md.
#![forbid(unsafe_code)]

mod database;

use std::error::Error;
use std::path::{Path, PathBuf};

use tenure_runtime::{Member, Options};

use crate::database::Database;

const CLUSTER: &str = "a=http://127.0.0.1:27031,b=http://127.0.0.1:27032,c=http://127.0.0.1:27033";

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let name = std::env::args().nth(1).ok_or("usage: replicated-sqlite NAME [CLUSTER]")?;
    let cluster = std::env::args().nth(2).unwrap_or(CLUSTER.to_owned());
    let directory = PathBuf::from(format!("{name}.data"));
    std::fs::create_dir_all(&directory)?;
    let path = directory.join("database.sqlite");
    let options = Options::new(&name, directory.join("raft"), &cluster)
        .snapshot_entries(100)
        .catch_up_entries(50);
    let member = Member::start(options, Database::open(&path)?).await?;

    for line in std::io::stdin().lines() {
        match run(&member, &path, line?).await {
            Ok(()) => println!("ok"),
            Err(error) => println!("error: {error}"),
        }
    }
    Ok(member.shutdown().await?)
}

async fn run(member: &Member<Database>, path: &Path, sql: String) -> Result<(), Box<dyn Error>> {
    if !sql.trim_start().to_uppercase().starts_with("SELECT") {
        return Ok(member.propose(sql).await??);
    }
    // After a linearizable read, the file contains every write that has completed on any member.
    member.read(|_| ()).await?;
    database::query(path, &sql)?.iter().for_each(|row| println!("{row}"));
    Ok(())
}
