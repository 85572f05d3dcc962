//! Restores znodes from a backup into a running cluster, for `backup restore --prefix`.
//!
//! All writes are [planned](super::znode_plan) and [checked](super::znode_check) before the first
//! is made. They are ordinary requests, so ACLs apply and watchers see them. Each is conditional on
//! the version that was compared, and the command can be repeated.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use tenure_ctl::KeyRestore;
use tenure_store::znodes::Tree;
use tenure_usage::shell_word;
use tenure_zookeeper::{Client, ClientError, Code};

use super::znode_plan::{Action, Step, acl_of, describe, has_prefix, plan, refusal};
use super::{znode_check, znode_counters};
use crate::{stderr, stdout};

/// The flags that accept a loss in a restore of znodes.
#[derive(Clone, Copy, Debug, Args)]
pub(super) struct AcceptedLosses {
    /// Do not restore the sequence counters of znodes. New sequential znodes may then sort before
    /// the restored ones, or fail with NodeExists
    #[arg(long, requires = "prefix")]
    skip_sequence_counters: bool,
    /// Restore the other znodes even if an ACL or a quota forbids some
    #[arg(long, requires = "prefix")]
    skip_refused_znodes: bool,
}

/// A restore that has passed its checks, and has written nothing yet.
pub(super) struct ZnodeRestore<'a> {
    how: KeyRestore,
    had_prefix: bool,
    steps: Vec<Step<'a>>,
}

impl<'a> ZnodeRestore<'a> {
    /// Compares the cluster's znodes whose paths have `prefix` with those in `backup`. Fails if the
    /// cluster would refuse a write whose loss is not accepted, or if the connection breaks.
    pub(super) async fn prepare(
        client: &mut Client,
        how: KeyRestore,
        losses: AcceptedLosses,
        backup: &'a Tree,
        prefix: &'a str,
    ) -> Result<ZnodeRestore<'a>> {
        let mut steps = plan(client, how, !losses.skip_sequence_counters, backup, prefix).await?;
        znode_check::check(client, prefix, &mut steps).await?;
        let (mut has_znodes, mut has_counters) = (false, false);
        for step in &steps {
            let Some(why) = &step.refusal else { continue };
            let is_counter = step.action == Action::Advance;
            if is_counter || !losses.skip_refused_znodes {
                stderr::print_line(&format!("refused: {}: {why}", subject(step)));
                has_counters |= is_counter;
                has_znodes |= !is_counter;
            }
        }
        ensure!(
            !has_znodes,
            "the cluster would refuse the znodes above. Use a super user or raise the quota, or \
             accept their loss with --skip-refused-znodes"
        );
        ensure!(
            !has_counters,
            "the cluster would refuse the sequence counters above, so new sequential znodes could \
             sort before the restored ones, or fail with NodeExists. Use a user who may create and \
             delete children there, or accept that with --skip-sequence-counters"
        );
        Ok(ZnodeRestore { how, had_prefix: has_prefix(backup, prefix.as_bytes()), steps })
    }

    /// Prints the steps, and with `--apply` executes them. Fails at the end if the cluster has
    /// refused a step that had passed the check, and at once if the connection breaks.
    pub(super) async fn run(self, client: &mut Client) -> Result<()> {
        if !self.had_prefix {
            stdout::write("No znode had this prefix at that moment.\n")?;
        }
        let mut report = Report::default();
        for step in &self.steps {
            if self.how.apply && step.action.is_write() {
                report.execute(client, step).await?;
            } else if step.refusal.is_some() {
                report.add(Action::SkipRefused, step)?;
            } else {
                znode_counters::announce(&step.path, step.distance);
                report.add(step.action, step)?;
            }
        }
        report.finish(self.how.apply)
    }
}

/// The number of znodes for which each action was printed.
#[derive(Default)]
struct Report(BTreeMap<Action, u64>);

impl Report {
    /// Makes the write of a step, and prints its outcome. A step that is expected to be refused is
    /// tried too, because the members may not enforce quotas.
    async fn execute(&mut self, client: &mut Client, step: &Step<'_>) -> Result<()> {
        let mut half = None;
        let result = write(client, step, &mut half).await;
        if let Some(half) = half.filter(|_| result.is_err()) {
            self.add(half, step)?;
        }
        let action = match refusal(&result) {
            Some(Code::NoNode) if step.action == Action::Delete => Action::Delete,
            // The znode was refused, which is reported, or has been deleted since.
            Some(Code::NoNode) if step.action == Action::Advance => return Ok(()),
            Some(_) if step.refusal.is_some() => Action::SkipRefused,
            Some(Code::BadVersion | Code::NodeExists | Code::NotEmpty) => Action::SkipChanged,
            Some(code) => {
                stderr::print_line(&format!("failed: {}: {}", subject(step), describe(code)));
                Action::Fail
            }
            None => result.map(|()| step.action).with_context(|| {
                format!(
                    "stopped at {}, which may have been written. The writes above were made, and \
                     no others; run the command again to finish",
                    subject(step)
                )
            })?,
        };
        self.add(action, step)
    }

    fn add(&mut self, action: Action, step: &Step<'_>) -> Result<()> {
        *self.0.entry(action).or_default() += 1;
        if action != Action::Fail {
            stdout::write(format!("{}: {}\n", action.text(), shell_word(step.path.as_bytes())))?;
        }
        Ok(())
    }

    fn finish(self, is_applied: bool) -> Result<()> {
        let Report(counts) = self;
        for (action, count) in &counts {
            stdout::write(format!("{count} in all: {}\n", action.text()))?;
        }
        if counts.keys().any(|action| [Action::SkipChanged, Action::Fail].contains(action)) {
            bail!(
                "the restore is incomplete, because the cluster has changed or filled up since \
                 the check. The writes above were made, and no others; run the command again to \
                 finish"
            );
        }
        let has_writes = counts.keys().any(|action| action.is_write());
        let has_skipped = counts.keys().any(|&action| action >= Action::SkipEphemeral);
        Ok(stdout::write(match (has_writes, has_skipped) {
            (false, false) => "There is nothing to change.\n",
            (false, true) => "No znode was restored: see the skipped ones above.\n",
            (true, _) if !is_applied => "This was a dry run. Add --apply to make these changes.\n",
            (true, false) => "The znodes were restored.\n",
            (true, true) => "The znodes were restored, except for the skipped ones.\n",
        })?)
    }
}

/// Makes the write of a step. If it takes two requests, `half` is set after the first.
async fn write(
    client: &mut Client,
    step: &Step<'_>,
    half: &mut Option<Action>,
) -> Result<(), ClientError> {
    let Step { action, path, stat, .. } = step;
    let set_data = async |client: &mut Client| {
        client.set_nullable(path, step.node().data(), stat.version).await
    };
    let set_acl =
        async |client: &mut Client| client.set_acl(path, &acl_of(step.node()), stat.aversion).await;
    match action {
        Action::Create => client.create_copy(step.node()).await,
        Action::SetData => set_data(client).await.map(drop),
        Action::SetAcl => set_acl(client).await.map(drop),
        // Either ACL may be the one that permits the write of the data.
        Action::SetDataAndAcl => match set_data(client).await {
            result if refusal(&result) == Some(Code::NoAuth) => {
                set_acl(client).await?;
                *half = Some(Action::SetAcl);
                set_data(client).await.map(drop)
            }
            result => {
                result?;
                *half = Some(Action::SetData);
                set_acl(client).await.map(drop)
            }
        },
        Action::Delete => client.delete(path, stat.version).await,
        Action::Advance => znode_counters::advance(client, path, step.distance).await,
        _ => unreachable!("the step is a write"),
    }
}

/// Names what the step restores, for a message.
fn subject(step: &Step<'_>) -> String {
    let part = if step.action == Action::Advance { "the sequence counter of " } else { "" };
    format!("{part}{}", shell_word(step.path.as_bytes()))
}
