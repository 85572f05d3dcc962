//! One member of the replicated bank: see README.md.
#![forbid(unsafe_code)]

use std::env;
use std::process::ExitCode;
use std::time::Duration;

use axum::BoxError;
use replicated_sqlite::bank::Bank;
use replicated_sqlite::routes::{Service, router};
use tenure_runtime::{Member, Options};
use tenure_sqlite::Sqlite;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

const USAGE: &str = "usage: replicated-sqlite dev
       replicated-sqlite start|join NAME CLUSTER HTTP_ADDRESS
       replicated-sqlite import|adopt NAME CLUSTER
       replicated-sqlite restore NAME CLUSTER BACKUP";
/// The time that the requests in flight get to complete in a shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(15);

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let arguments: Vec<String> = env::args().skip(1).collect();
    let Err(error) = run(&arguments).await else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

async fn run(arguments: &[String]) -> Result<(), BoxError> {
    let [action, name, cluster, rest @ ..] = arguments else {
        return if arguments == ["dev"] { start_three().await } else { Err(USAGE.into()) };
    };
    let open = || Sqlite::<Bank>::open(format!("{name}.sqlite"));
    let mut options = Options::new(name, format!("{name}.raft"), cluster)
        .max_command_bytes(4096)
        .replace_if_lost(true);
    if let Ok(entries) = env::var("SNAPSHOT_ENTRIES") {
        let entries = entries.parse()?;
        options = options.snapshot_entries(entries).catch_up_entries(entries / 2);
    }
    match (action.as_str(), rest) {
        ("start", [address]) => serve(options, open()?, address).await?,
        ("join", [address]) => serve(options.join_existing(true), open()?, address).await?,
        ("import", []) => tenure_runtime::import(&options, open()?).await?,
        ("adopt", []) => tenure_runtime::adopt(&options, open()?).await?,
        ("restore", [backup]) => {
            let backup = tokio::fs::File::open(backup).await?;
            tenure_runtime::restore(&options, open()?, backup).await?;
        }
        _ => return Err(USAGE.into()),
    }
    Ok(())
}

/// Runs a member and its HTTP server, until a signal arrives or the member has to stop.
async fn serve(options: Options, database: Sqlite<Bank>, address: &str) -> Result<(), BoxError> {
    let admin_token = env::var("ADMIN_TOKEN").map_err(|_| "ADMIN_TOKEN must be set")?;
    let listener = TcpListener::bind(address).await?;
    let url = format!("http://{}", listener.local_addr()?);
    let member = Member::start(options.client_urls(vec![url.clone()]), database).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    println!("process {} serves {url}", std::process::id());

    let shutdown = CancellationToken::new();
    let service = Service { member: member.clone(), admin_token, shutdown: shutdown.clone() };
    let server = axum::serve(listener, router(service));
    let server = server.with_graceful_shutdown(shutdown.clone().cancelled_owned());
    let server = tokio::spawn(server.into_future());
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        result = member.stopped() => result?,
    }
    // The requests in flight need the member, so it stops last.
    shutdown.cancel();
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, server).await;
    Ok(member.shutdown().await?)
}

/// Starts three members as processes in the current directory, and waits until all have ended.
async fn start_three() -> Result<(), BoxError> {
    let cluster = "a=http://127.0.0.1:27031,b=http://127.0.0.1:27032,c=http://127.0.0.1:27033";
    let mut processes = Vec::new();
    for (name, port) in [("a", 28031), ("b", 28032), ("c", 28033)] {
        let mut command = Command::new(env::current_exe()?);
        command.args(["start", name, cluster, &format!("127.0.0.1:{port}")]);
        processes.push(command.env("ADMIN_TOKEN", "dev").kill_on_drop(true).spawn()?);
    }
    // Ctrl-C reaches the members too, which then shut down by themselves.
    let _interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    for process in &mut processes {
        tokio::select! {
            status = process.wait() => drop(status?),
            _ = terminate.recv() => break,
        }
    }
    Ok(())
}
