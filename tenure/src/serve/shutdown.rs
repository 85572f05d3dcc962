//! The triggers of a graceful shutdown: a signal, or the exit of the parent process.

use std::future::Future;
use std::io::{self, Read};
use std::process;
use std::thread;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use super::logging::Log;

/// Returns a future that resolves on SIGTERM or SIGINT or, if `with_stdin` is set, when standard
/// input is closed.
///
/// A further signal then ends the process immediately. Acknowledged writes are safe either way.
pub(crate) fn requested(with_stdin: bool, log: Log) -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stdin = with_stdin.then(stdin_closed).transpose()?;
    Ok(async move {
        let why = tokio::select! {
            why = next(&mut terminate, &mut interrupt) => why,
            () = closed(stdin) => "standard input was closed",
        };
        tracing::info!("stopping: {why}");
        tokio::spawn(async move {
            let why = next(&mut terminate, &mut interrupt).await;
            tracing::warn!("forced shutdown: {why} again");
            log.flush();
            process::exit(1);
        });
    })
}

async fn next(terminate: &mut Signal, interrupt: &mut Signal) -> &'static str {
    tokio::select! {
        _ = terminate.recv() => "SIGTERM",
        _ = interrupt.recv() => "SIGINT",
    }
}

async fn closed(stdin: Option<oneshot::Receiver<()>>) {
    match stdin {
        // An error means that the watching thread is gone, which counts as closed too.
        Some(stdin) => drop(stdin.await),
        None => std::future::pending().await,
    }
}

/// Returns a receiver that fires when standard input is closed. A dedicated thread reads the input,
/// since such a read cannot be cancelled.
fn stdin_closed() -> io::Result<oneshot::Receiver<()>> {
    let (closed, on_closed) = oneshot::channel();
    let watch = move || {
        let mut ignored = [0; 64];
        let mut stdin = io::stdin();
        while !matches!(stdin.read(&mut ignored), Ok(0) | Err(_)) {}
        // There is no receiver when the member stops for another reason.
        let _ = closed.send(());
    };
    thread::Builder::new().name("stdin".into()).spawn(watch)?;
    Ok(on_closed)
}
