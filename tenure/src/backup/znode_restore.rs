//! Restores znodes from a backup into a running cluster, for `backup restore --prefix`.
//!
//! The backup's tree and the cluster's are walked together, depth first. The writes are ordinary
//! requests, so ACLs apply and watchers see them. Each is conditional on the version that was
//! compared, and the command can be repeated. The [sequence counters](super::znode_counters) come
//! last.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use tenure_ctl::KeyRestore;
use tenure_store::znodes::{CONFIG_PATH, Kind, Node, QUOTA_PATH, Tree, parent_path};
use tenure_usage::shell_word;
use tenure_zookeeper::{Client, ClientError, Code, Permission};

use super::znode_counters;
use crate::{stderr, stdout};

/// Whether the path of any znode other than the built-in ones has `prefix`.
pub(super) fn has_prefix(tree: &Tree, prefix: &[u8]) -> bool {
    let built_in = Tree::default();
    let mut parents = Vec::from_iter(tree.get(parent_path(prefix).unwrap_or(b"/")));
    while let Some(parent) = parents.pop() {
        let parent_path = String::from_utf8_lossy(parent.path());
        let paths = tree.children(parent).map(|name| join(&parent_path, name).into_bytes());
        for path in paths.filter(|path| path.starts_with(prefix)) {
            if built_in.get(&path).is_none() {
                return true;
            }
            parents.extend(tree.get(&path));
        }
    }
    false
}

/// Compares the cluster's znodes whose paths have `prefix` with those in `backup`, and prints the
/// differences. With `--apply`, also restores them. Fails at the end if the cluster has refused a
/// znode or its sequence counter, and at once if the connection breaks.
pub(super) async fn restore(
    client: &mut Client,
    how: KeyRestore,
    with_counters: bool,
    backup: &Tree,
    prefix: &str,
) -> Result<()> {
    if !has_prefix(backup, prefix.as_bytes()) {
        stdout::write("No znode had this prefix at that moment.\n")?;
    }
    let steps = vec![("/".to_owned(), Step::Visit)];
    let mut walk = Walk { client, how, backup, prefix, steps, counts: BTreeMap::new() };
    let mut parents = Vec::new();
    while let Some((path, step)) = walk.steps.pop() {
        let result = match step {
            Step::Visit => {
                let old = backup.get(path.as_bytes());
                parents.extend(old.filter(|old| znode_counters::may_be_in_use(backup, old)));
                walk.visit(&path).await
            }
            Step::Descend => walk.descend(&path).await.map(|()| None),
            Step::Delete { version, kept } => walk.delete(&path, version, kept).await.map(Some),
        };
        walk.report(&path, result)?;
    }
    let mut has_all_counters = true;
    for old in parents.into_iter().filter(|_| with_counters) {
        if how.apply {
            has_all_counters &= znode_counters::restore(walk.client, old).await?;
        } else {
            znode_counters::preview(walk.client, old).await;
        }
    }
    walk.finish(has_all_counters)
}

/// The action that the restore takes for a znode. The variants up to `Delete` write to the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    Create,
    SetData,
    SetAcl,
    SetDataAndAcl,
    Delete,
    KeepNewer,
    KeepParent,
    SkipEphemeral,
    SkipChanged,
    Fail,
}

impl Action {
    fn text(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::SetData => "overwrite the data",
            Action::SetAcl => "overwrite the ACL",
            Action::SetDataAndAcl => "overwrite the data and the ACL",
            Action::Delete => "delete",
            Action::KeepNewer => "keep, since it is newer",
            Action::KeepParent => "keep, since a child remains",
            Action::SkipEphemeral => "skip, since an ephemeral znode belongs to its session",
            Action::SkipChanged => "skip, since it was written meanwhile",
            Action::Fail => "failed",
        }
    }
}

enum Step {
    /// Compares the znode, and restores it.
    Visit,
    /// Schedules the visits of the znode's children.
    Descend,
    /// Prunes the znode after its children. `kept` is the value of [`Walk::kept`] before them.
    Delete { version: i32, kept: u64 },
}

/// The result of a step; `None` if there is nothing to report.
type StepResult = Result<Option<Action>, ClientError>;

struct Walk<'a> {
    client: &'a mut Client,
    how: KeyRestore,
    backup: &'a Tree,
    prefix: &'a str,
    /// The stack of the remaining steps, with their paths. A tree may be too deep for recursion.
    steps: Vec<(String, Step)>,
    counts: BTreeMap<Action, u64>,
}

impl Walk<'_> {
    async fn visit(&mut self, path: &str) -> StepResult {
        let old = self.backup.get(path.as_bytes());
        let present = self.client.stat(path).await;
        if refusal(&present) == Some(Code::NoNode) {
            let Some(old) = old else { return Ok(None) };
            self.schedule(path, Step::Descend);
            return self.create(old).await.map(Some);
        }
        if let Ok(stat) = &present
            && self.how.prune
            && old.is_none()
            && stat.ephemeral_owner == 0
            && path.starts_with(self.prefix)
        {
            self.schedule(path, Step::Delete { version: stat.version, kept: self.kept() });
            self.schedule(path, Step::Descend);
            return Ok(None);
        }
        // ACLs are not inherited, so the children may be accessible even if this znode is not.
        self.schedule(path, Step::Descend);
        // An ancestor of the prefix only has to exist.
        if !path.starts_with(self.prefix) {
            return Ok(None);
        }
        match old {
            Some(old) => self.overwrite(path, old).await,
            None if self.how.prune => present.map(|_| Some(Action::SkipEphemeral)),
            None => Ok(Some(Action::KeepNewer)),
        }
    }

    async fn descend(&mut self, path: &str) -> Result<(), ClientError> {
        let present = self.client.children(path).await;
        let backup = self.backup;
        let old = backup.get(path.as_bytes()).into_iter().flat_map(|node| backup.children(node));
        let names = old.chain(present.iter().flatten().map(String::as_bytes));
        let paths = names.map(|name| join(path, name));
        let paths: BTreeSet<_> = paths.filter(|path| self.covers(path)).collect();
        self.steps.extend(paths.into_iter().rev().map(|path| (path, Step::Visit)));
        match refusal(&present) {
            Some(Code::NoNode) => Ok(()),
            // Only a prune depends on the names of newer children.
            Some(Code::NoAuth) if !self.how.prune => Ok(()),
            _ => present.map(drop),
        }
    }

    /// Whether `path` has the prefix, or is an ancestor of such paths. `/zookeeper/config` is left
    /// out, because it must list the current members.
    fn covers(&self, path: &str) -> bool {
        let is_ancestor = self.prefix.strip_prefix(path).is_some_and(|rest| rest.starts_with('/'));
        (is_ancestor || path.starts_with(self.prefix)) && path.as_bytes() != CONFIG_PATH
    }

    fn schedule(&mut self, path: &str, step: Step) {
        self.steps.push((path.to_owned(), step));
    }

    async fn create(&mut self, old: &Node) -> Result<Action, ClientError> {
        if let Kind::Ephemeral(_) = old.kind() {
            return Ok(Action::SkipEphemeral);
        }
        if self.how.apply {
            self.client.create_copy(old).await?;
        }
        Ok(Action::Create)
    }

    async fn overwrite(&mut self, path: &str, old: &Node) -> StepResult {
        let (data, stat) = self.client.get_nullable(path).await?;
        let acl = self.client.acl(path).await?;
        let old_acl: Vec<_> = old.acl().map(Permission::from).collect();
        let sets_data = data.as_deref() != old.data() && !is_quota_usage(path);
        let sets_acl = acl != old_acl;
        let old_owner = old.stat().ephemeral_owner;
        let action = match (sets_data, sets_acl) {
            (false, false) if stat.ephemeral_owner == old_owner => return Ok(None),
            _ if stat.ephemeral_owner != 0 || old_owner != 0 => Action::SkipEphemeral,
            _ if self.how.only_missing => Action::KeepNewer,
            (true, true) => Action::SetDataAndAcl,
            (true, false) => Action::SetData,
            (false, _) => Action::SetAcl,
        };
        if !self.how.apply || action > Action::Delete {
            return Ok(Some(action));
        }
        // Either ACL may be the one that permits the write of the data.
        let mut needs_old_acl = false;
        if sets_data {
            let result = self.client.set_nullable(path, old.data(), stat.version).await;
            needs_old_acl = sets_acl && refusal(&result) == Some(Code::NoAuth);
            if !needs_old_acl {
                result?;
            }
        }
        if sets_acl {
            self.client.set_acl(path, &old_acl, stat.aversion).await?;
        }
        if needs_old_acl {
            self.client.set_nullable(path, old.data(), stat.version).await?;
        }
        Ok(Some(action))
    }

    async fn delete(&mut self, path: &str, version: i32, kept: u64) -> Result<Action, ClientError> {
        if self.kept() > kept {
            return Ok(Action::KeepParent);
        }
        if self.how.apply {
            self.client.delete(path, version).await?;
        }
        Ok(Action::Delete)
    }

    /// The number of znodes so far that differ from the backup, and were left as they are.
    fn kept(&self) -> u64 {
        self.counts.range(Action::KeepNewer..).map(|(_, count)| count).sum()
    }

    fn report(&mut self, path: &str, result: StepResult) -> Result<()> {
        let action = match refusal(&result) {
            Some(Code::BadVersion | Code::NodeExists | Code::NotEmpty) => Action::SkipChanged,
            Some(code) => {
                let advice = if code == Code::NoAuth { " (see --digest and --cert)" } else { "" };
                stderr::print_line(&format!("{}: {path}: {code:?}{advice}", Action::Fail.text()));
                Action::Fail
            }
            None => {
                let stopped = || format!("stopped at {path}; run the command again to finish");
                let Some(action) = result.with_context(stopped)? else { return Ok(()) };
                action
            }
        };
        *self.counts.entry(action).or_default() += 1;
        if action != Action::Fail {
            stdout::write(format!("{}: {}\n", action.text(), shell_word(path.as_bytes())))?;
        }
        Ok(())
    }

    fn finish(self, has_all_counters: bool) -> Result<()> {
        for (action, count) in &self.counts {
            stdout::write(format!("{count} in all: {}\n", action.text()))?;
        }
        ensure!(!self.counts.contains_key(&Action::Fail), "the restore failed for some znodes");
        ensure!(
            has_all_counters,
            "the restore failed for some sequence counters, so new sequential znodes may sort \
             before the restored ones, or fail with NodeExists. Run it again as a user who may \
             create and delete children there, or accept that with --skip-sequence-counters"
        );
        let has_writes = self.counts.keys().any(|&action| action <= Action::Delete);
        let has_skipped = self.counts.keys().any(|&action| action >= Action::SkipEphemeral);
        Ok(stdout::write(match (has_writes, has_skipped) {
            (false, false) => "There is nothing to change.\n",
            (false, true) => "No znode was restored: see the skipped ones above.\n",
            (true, _) if !self.how.apply => {
                "This was a dry run. Add --apply to make these changes.\n"
            }
            (true, false) => "The znodes were restored.\n",
            (true, true) => "The znodes were restored, except for the skipped ones.\n",
        })?)
    }
}

/// Returns the error code, if the server has rejected the request.
fn refusal<T>(result: &Result<T, ClientError>) -> Option<Code> {
    let Err(ClientError::Refused(number)) = result else { return None };
    Code::from_number(*number)
}

fn join(parent: &str, name: &[u8]) -> String {
    format!("{}/{}", parent.trim_end_matches('/'), String::from_utf8_lossy(name))
}

/// Whether the znode shows the usage of a quota, which the server computes at each read.
fn is_quota_usage(path: &str) -> bool {
    path.as_bytes().starts_with(QUOTA_PATH) && path.ends_with("/zookeeper_stats")
}
