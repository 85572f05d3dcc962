//! The operator's shell commands in a migration, and the signals that interrupt it.

use anyhow::{Context, ensure};
use tenure_ctl::job::{Job, Outcome, Role};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// SIGINT and SIGTERM, which no longer end the process by themselves.
pub(super) struct Signals([Signal; 2]);

impl Signals {
    pub(super) fn catch() -> std::io::Result<Signals> {
        Ok(Signals([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?]))
    }

    /// Waits for the next signal. This function is cancel safe.
    pub(super) async fn next(&mut self) {
        let [interrupt, terminate] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
}

/// Runs one shell command at a time, and remembers one whose caller has stopped waiting.
#[derive(Default)]
pub(super) struct Shell(Option<Job>);

impl Shell {
    /// Runs `command`, if there is one. `name` is its name in messages.
    pub(super) async fn run(&mut self, name: &str, command: Option<&str>) -> anyhow::Result<()> {
        let Some(command) = command else { return Ok(()) };
        let job = Job::start(Role::Task, &["sh", "-c", command], Vec::new(), None)?;
        let Outcome { status, .. } = self.0.insert(job).wait().await?;
        self.end().await?;
        ensure!(status.success(), "the {name} command has failed ({status})");
        Ok(())
    }

    /// Ends the last command. An interrupted one must not go on to stop a ZooKeeper that the user
    /// starts again.
    pub(super) async fn end(&mut self) -> anyhow::Result<()> {
        if let Some(job) = &mut self.0 {
            job.terminate();
            job.wait().await.context("cannot end a command")?;
        }
        self.0 = None;
        Ok(())
    }
}
