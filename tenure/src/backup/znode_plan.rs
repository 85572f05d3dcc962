//! Compares the znodes of a backup with a running cluster's, and plans the writes that restore
//! them. The two trees are walked together, depth first. Nothing is written here.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use tenure_ctl::KeyRestore;
use tenure_store::znodes::{CONFIG_PATH, Code, Kind, Node, QUOTA_PATH, Stat, Tree, parent_path};
use tenure_zookeeper::{Client, ClientError, Permission};

use super::znode_counters;

/// The action that the restore takes for a znode. The variants up to `Advance` write to the
/// cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Create,
    SetData,
    SetAcl,
    SetDataAndAcl,
    Delete,
    /// Advances the [sequence counter](znode_counters).
    Advance,
    KeepNewer,
    KeepParent,
    SkipEphemeral,
    SkipChanged,
    SkipRefused,
    Fail,
}

impl Action {
    pub(super) fn text(self) -> &'static str {
        match self {
            Action::Create => "create",
            Action::SetData => "overwrite the data",
            Action::SetAcl => "overwrite the ACL",
            Action::SetDataAndAcl => "overwrite the data and the ACL",
            Action::Delete => "delete",
            Action::Advance => "advance the sequence counter",
            Action::KeepNewer => "keep, since it is newer",
            Action::KeepParent => "keep, since a child remains",
            Action::SkipEphemeral => "skip, since an ephemeral znode belongs to its session",
            Action::SkipChanged => "skip, since it was written meanwhile",
            Action::SkipRefused => "skip, since the cluster refuses it",
            Action::Fail => "failed",
        }
    }

    pub(super) fn is_write(self) -> bool {
        self <= Action::Advance
    }
}

/// One line of the plan.
pub(super) struct Step<'a> {
    pub(super) action: Action,
    pub(super) path: String,
    /// The znode in the backup.
    pub(super) old: Option<&'a Node>,
    /// The metadata of the cluster's znode when it was compared; all zero if there was none.
    pub(super) stat: Stat,
    /// The distance by which [`Action::Advance`] advances the counter. The check subtracts the
    /// children that the earlier steps will create.
    pub(super) distance: u32,
    /// The reason why the cluster refuses the step, or is expected to.
    pub(super) refusal: Option<String>,
}

impl<'a> Step<'a> {
    /// The znode in the backup, which every write other than a deletion has.
    pub(super) fn node(&self) -> &'a Node {
        self.old.expect("the step restores a znode of the backup")
    }

    fn refuse(&mut self, code: Code) {
        self.refusal = Some(describe(code));
    }
}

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

/// Returns the steps that restore the znodes whose paths have `prefix`, in the order of their
/// execution. Fails if the connection breaks.
pub(super) async fn plan<'a>(
    client: &mut Client,
    how: KeyRestore,
    with_counters: bool,
    backup: &'a Tree,
    prefix: &'a str,
) -> Result<Vec<Step<'a>>> {
    let mut walk = Walk {
        client,
        how,
        backup,
        prefix,
        tasks: vec![("/".to_owned(), Task::Visit)],
        steps: Vec::new(),
        kept: 0,
        counters: BTreeMap::new(),
    };
    while let Some((path, task)) = walk.tasks.pop() {
        let result = match task {
            Task::Visit => walk.visit(&path).await,
            Task::Descend => walk.descend(&path).await,
            Task::Delete { stat, kept } => {
                let action = if walk.kept > kept { Action::KeepParent } else { Action::Delete };
                walk.add(action, &path, stat);
                Ok(())
            }
        };
        match refusal(&result) {
            Some(code) => walk.add(Action::SkipRefused, &path, Stat::default()).refuse(code),
            None => result.with_context(|| format!("cannot read {path}"))?,
        }
    }
    if with_counters {
        walk.add_counters();
    }
    // Restored quotas must not limit the other writes, which are checked against the present ones.
    walk.steps.sort_by_key(|step| step.path.as_bytes().starts_with(QUOTA_PATH));
    Ok(walk.steps)
}

enum Task {
    /// Compares the znode.
    Visit,
    /// Schedules the visits of the znode's children.
    Descend,
    /// Prunes the znode after its children. `kept` is the value of [`Walk::kept`] before them.
    Delete { stat: Stat, kept: u64 },
}

struct Walk<'a, 'b> {
    client: &'b mut Client,
    how: KeyRestore,
    backup: &'a Tree,
    prefix: &'a str,
    /// The stack of the remaining tasks, with their paths. A tree may be too deep for recursion.
    tasks: Vec<(String, Task)>,
    steps: Vec<Step<'a>>,
    /// The number of znodes so far that differ from the backup, and are left as they are.
    kept: u64,
    /// The distance of each sequence counter from the backup's, or the error with which the cluster
    /// has refused to show the counter.
    counters: BTreeMap<String, Result<u32, Code>>,
}

impl<'a> Walk<'a, '_> {
    async fn visit(&mut self, path: &str) -> Result<(), ClientError> {
        let old = self.backup.get(path.as_bytes());
        let present = match self.client.stat(path).await {
            result if refusal(&result) == Some(Code::NoNode) => None,
            Err(error @ ClientError::Io(_)) => return Err(error),
            result => Some(result),
        };
        if let Some(old) = old.filter(|old| znode_counters::may_be_in_use(self.backup, old)) {
            let stat = present.as_ref().and_then(|it| it.as_ref().ok());
            let error = present.as_ref().and_then(refusal);
            let distance = error.map_or_else(|| Ok(znode_counters::distance(stat, old)), Err);
            self.counters.insert(path.to_owned(), distance);
        }
        let Some(present) = present else {
            if let Some(old) = old {
                self.schedule(path, Task::Descend);
                self.create(path, old);
            }
            return Ok(());
        };
        if let Ok(stat) = present
            && self.how.prune
            && old.is_none()
            && stat.ephemeral_owner == 0
            && path.starts_with(self.prefix)
        {
            self.schedule(path, Task::Delete { stat, kept: self.kept });
            self.schedule(path, Task::Descend);
            return Ok(());
        }
        // ACLs are not inherited, so the children may be accessible even if this znode is not.
        self.schedule(path, Task::Descend);
        // An ancestor of the prefix only has to exist.
        if !path.starts_with(self.prefix) {
            return Ok(());
        }
        match old {
            Some(old) => self.compare(path, old).await?,
            None if self.how.prune => _ = self.add(Action::SkipEphemeral, path, present?),
            None => _ = self.add(Action::KeepNewer, path, Stat::default()),
        }
        Ok(())
    }

    async fn descend(&mut self, path: &str) -> Result<(), ClientError> {
        let present = self.client.children(path).await;
        let backup = self.backup;
        let old = backup.get(path.as_bytes()).into_iter().flat_map(|node| backup.children(node));
        let names = old.chain(present.iter().flatten().map(String::as_bytes));
        let paths = names.map(|name| join(path, name));
        // `/zookeeper/config` is left out, because it must list the current members.
        let is_covered =
            |path: &String| covers(self.prefix, path) && path.as_bytes() != CONFIG_PATH;
        let paths: BTreeSet<_> = paths.filter(is_covered).collect();
        self.tasks.extend(paths.into_iter().rev().map(|path| (path, Task::Visit)));
        match refusal(&present) {
            Some(Code::NoNode) => Ok(()),
            // Only a prune depends on the names of newer children.
            Some(Code::NoAuth) if !self.how.prune => Ok(()),
            _ => present.map(drop),
        }
    }

    fn schedule(&mut self, path: &str, task: Task) {
        self.tasks.push((path.to_owned(), task));
    }

    fn add(&mut self, action: Action, path: &str, stat: Stat) -> &mut Step<'a> {
        self.kept += u64::from(!action.is_write());
        let old = self.backup.get(path.as_bytes());
        let path = path.to_owned();
        self.steps.push(Step { action, path, old, stat, distance: 0, refusal: None });
        self.steps.last_mut().expect("a step was added")
    }

    fn create(&mut self, path: &str, old: &Node) {
        let is_ephemeral = matches!(old.kind(), Kind::Ephemeral(_));
        let action = if is_ephemeral { Action::SkipEphemeral } else { Action::Create };
        self.add(action, path, Stat::default());
    }

    async fn compare(&mut self, path: &str, old: &Node) -> Result<(), ClientError> {
        let (data, stat) = self.client.get_nullable(path).await?;
        let sets_data = data.as_deref() != old.data() && !is_quota_usage(path);
        let sets_acl = self.client.acl(path).await? != acl_of(old);
        let old_owner = old.stat().ephemeral_owner;
        let action = match (sets_data, sets_acl) {
            (false, false) if stat.ephemeral_owner == old_owner => return Ok(()),
            _ if stat.ephemeral_owner != 0 || old_owner != 0 => Action::SkipEphemeral,
            _ if self.how.only_missing => Action::KeepNewer,
            (true, true) => Action::SetDataAndAcl,
            (true, false) => Action::SetData,
            (false, _) => Action::SetAcl,
        };
        self.add(action, path, stat);
        Ok(())
    }

    fn add_counters(&mut self) {
        for (path, distance) in std::mem::take(&mut self.counters) {
            match distance {
                Ok(0) => {}
                Ok(distance) => {
                    self.add(Action::Advance, &path, Stat::default()).distance = distance;
                }
                Err(code) => self.add(Action::Advance, &path, Stat::default()).refuse(code),
            }
        }
    }
}

/// Whether `path` has `prefix`, or is an ancestor of such paths.
pub(super) fn covers(prefix: &str, path: &str) -> bool {
    path.starts_with(prefix) || prefix.strip_prefix(path).is_some_and(|it| it.starts_with('/'))
}

/// Returns the error code, if the server has rejected the request.
pub(super) fn refusal<T>(result: &Result<T, ClientError>) -> Option<Code> {
    let Err(ClientError::Refused(number)) = result else { return None };
    Code::from_number(*number)
}

/// Formats an error code, with advice if there is any.
pub(super) fn describe(code: Code) -> String {
    let advice = if code == Code::NoAuth { " (see --digest and --cert)" } else { "" };
    format!("{code:?}{advice}")
}

pub(super) fn acl_of(node: &Node) -> Vec<Permission> {
    node.acl().map(Permission::from).collect()
}

pub(super) fn join(parent: &str, name: &[u8]) -> String {
    format!("{}/{}", parent.trim_end_matches('/'), String::from_utf8_lossy(name))
}

/// Whether the znode shows the usage of a quota, which the server computes at each read.
fn is_quota_usage(path: &str) -> bool {
    path.as_bytes().starts_with(QUOTA_PATH) && path.ends_with("/zookeeper_stats")
}
