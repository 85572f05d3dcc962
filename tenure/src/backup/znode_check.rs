//! Finds the steps of a restore of znodes that the cluster would refuse, before any is written.
//!
//! The cluster itself judges permissions, ACLs and the size of requests, in
//! [probes](Client::probe) that change nothing. Only quotas are computed here, because an aborted
//! multi is not checked against them.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;

use anyhow::{Context, Result};
use tenure_store::znodes::{Code, Kind, Node, QUOTA_PATH, Quota, Scheme, Usage, perms};
use tenure_zookeeper::{Client, ClientError};

use super::znode_plan::{Action, Step, acl_of, covers, describe, join, refusal};

/// The result of a check: the reason if the cluster would refuse the write.
type Verdict = Option<String>;

/// Sets the `refusal` of each step that would fail, and removes the steps for counters that need
/// none. Fails if a request would be too large, or if the connection breaks.
pub(super) async fn check(
    client: &mut Client,
    prefix: &str,
    steps: &mut Vec<Step<'_>>,
) -> Result<()> {
    let writes = steps.iter().filter(|step| step.action.is_write());
    let Some(largest) = writes.max_by_key(|step| request_bytes(step)) else { return Ok(()) };
    let bytes = request_bytes(largest);
    client.probe_size(bytes).await.with_context(|| {
        format!(
            "{} needs a request of {bytes} bytes (see --zookeeper-max-request-bytes)",
            largest.path
        )
    })?;
    let quotas = read_quotas(client, prefix).await.context("cannot read the quotas")?;
    let mut check = Check {
        client,
        quotas,
        restored: BTreeMap::new(),
        created: BTreeMap::new(),
        missing: BTreeSet::new(),
        not_empty: BTreeSet::new(),
        by_path: BTreeMap::new(),
        by_acl: BTreeMap::new(),
        valid_acls: BTreeSet::new(),
    };
    for step in steps.iter_mut().filter(|step| step.action.is_write() && step.refusal.is_none()) {
        if step.action == Action::Advance {
            let created = check.created.get(&step.path).copied().unwrap_or(0);
            step.distance = step.distance.saturating_sub(created);
        }
        let verdict = check.step(step).await;
        step.refusal = verdict.with_context(|| format!("cannot check {}", step.path))?;
        check.record(step);
    }
    steps.retain(|it| it.action != Action::Advance || it.distance > 0 || it.refusal.is_some());
    Ok(())
}

/// The state that the cluster would have after the steps so far, and the results of the probes.
struct Check<'a, 'b> {
    client: &'b mut Client,
    /// The quotas by their path; `None` for a subtree whose quotas this client may not read.
    quotas: BTreeMap<String, Option<Quota>>,
    /// The znodes that would have their ACL from the backup.
    restored: BTreeMap<String, &'a Node>,
    /// The number of children that would be created, by the path of their parent.
    created: BTreeMap<String, u32>,
    /// The znodes whose creation would be refused.
    missing: BTreeSet<String>,
    /// The parents of the znodes whose deletion would be refused.
    not_empty: BTreeSet<String>,
    /// The verdicts on the present ACLs, by path and permission.
    by_path: BTreeMap<(String, i32), Verdict>,
    /// Whether an ACL of the backup grants a permission, by the text of the ACL.
    by_acl: BTreeMap<(String, i32), bool>,
    valid_acls: BTreeSet<String>,
}

impl<'a> Check<'a, '_> {
    async fn step(&mut self, step: &Step<'_>) -> Result<Verdict, ClientError> {
        let path = &step.path;
        let verdict = match step.action {
            Action::Create => {
                let verdict = self.permits(parent(path), perms::CREATE).await?;
                verdict.or(self.accepts_acl(step.node()).await?)
            }
            Action::SetData => self.permits(path, perms::WRITE).await?,
            Action::SetAcl => self.permits_acl_change(step).await?,
            Action::SetDataAndAcl => {
                // Either ACL may be the one that permits the write of the data.
                let mut verdict = self.permits(path, perms::WRITE).await?;
                if verdict == Some(describe(Code::NoAuth)) {
                    verdict = self.grants(path, step.node(), perms::WRITE).await?;
                }
                verdict.or(self.permits_acl_change(step).await?)
            }
            Action::Delete if self.not_empty.contains(path) => Some("a child remains".to_owned()),
            Action::Delete => self.permits(parent(path), perms::DELETE).await?,
            // The counter of a refused znode is lost with it.
            Action::Advance if step.distance == 0 || self.missing.contains(path) => None,
            Action::Advance => {
                let verdict = self.permits(path, perms::CREATE).await?;
                verdict.or(self.permits(path, perms::DELETE).await?)
            }
            Action::KeepNewer
            | Action::KeepParent
            | Action::SkipEphemeral
            | Action::SkipChanged
            | Action::SkipRefused
            | Action::Fail => None,
        };
        Ok(verdict.or_else(|| self.charge(step)))
    }

    fn record(&mut self, step: &Step<'a>) {
        match (step.action, &step.refusal) {
            (Action::Create, None) => {
                *self.created.entry(parent(&step.path).to_owned()).or_default() += 1;
                self.restored.insert(step.path.clone(), step.node());
            }
            (Action::SetAcl | Action::SetDataAndAcl, None) => {
                self.restored.insert(step.path.clone(), step.node());
            }
            (Action::Create, Some(_)) => _ = self.missing.insert(step.path.clone()),
            (Action::Delete, Some(_)) => _ = self.not_empty.insert(parent(&step.path).to_owned()),
            _ => {}
        }
    }

    /// Checks a permission on the znode `path`, with the ACL that it would have by then.
    async fn permits(&mut self, path: &str, permission: i32) -> Result<Verdict, ClientError> {
        if self.missing.contains(path) {
            return Ok(Some(format!("{path} would be missing")));
        }
        if let Some(&old) = self.restored.get(path) {
            return self.grants(path, old, permission).await;
        }
        let key = (path.to_owned(), permission);
        if !self.by_path.contains_key(&key) {
            let verdict = verdict_of(self.client.probe(path, permission).await)?;
            self.by_path.insert(key.clone(), verdict);
        }
        Ok(self.by_path[&key].clone())
    }

    /// Checks that the ACL of `old`, the backup's znode at `path`, grants a permission.
    async fn grants(
        &mut self,
        path: &str,
        old: &Node,
        permission: i32,
    ) -> Result<Verdict, ClientError> {
        if old.acl().any(|entry| entry.scheme == Scheme::World && entry.perms & permission != 0) {
            return Ok(None);
        }
        let acl = acl_of(old);
        let key = (format!("{acl:?}"), permission);
        let mut is_granted = self.by_acl.get(&key).copied();
        for place in upwards(path) {
            if is_granted.is_some() {
                break;
            }
            is_granted = match self.client.probe_acl(place, &acl, permission).await {
                Ok(is_granted) => is_granted,
                Err(error) => return verdict_of(Err(error)),
            };
        }
        let Some(is_granted) = is_granted else {
            return Ok(Some(format!("only a super user can try out the restored ACL of {path}")));
        };
        self.by_acl.insert(key, is_granted);
        Ok((!is_granted).then(|| describe(Code::NoAuth)))
    }

    /// Checks that the cluster offers the schemes in the ACL of `old`.
    async fn accepts_acl(&mut self, old: &Node) -> Result<Verdict, ClientError> {
        let acl = acl_of(old);
        let key = format!("{acl:?}");
        if self.valid_acls.contains(&key) {
            return Ok(None);
        }
        let verdict = verdict_of(self.client.probe_acl("/", &acl, perms::WRITE).await.map(drop))?;
        self.valid_acls.extend(verdict.is_none().then_some(key));
        Ok(verdict)
    }

    /// A multi cannot set an ACL. So the probe has a wrong version, which is checked last.
    async fn permits_acl_change(&mut self, step: &Step<'_>) -> Result<Verdict, ClientError> {
        let version = if step.stat.aversion == -2 { -3 } else { -2 };
        let result = self.client.set_acl(&step.path, &acl_of(step.node()), version).await;
        if refusal(&result) == Some(Code::BadVersion) {
            Ok(None)
        } else {
            verdict_of(result.map(drop))
        }
    }

    /// Adds the step to the usage of its quota, unless that would exceed a hard limit. A client
    /// cannot see whether the members enforce quotas, so they are assumed to.
    fn charge(&mut self, step: &Step<'_>) -> Verdict {
        let new_bytes = step.old.and_then(Node::data).unwrap_or_default().len() as i64;
        let bytes = new_bytes - i64::from(step.stat.data_length);
        let count = match step.action {
            Action::Create => 1,
            Action::Delete => -1,
            Action::SetData | Action::SetDataAndAcl => 0,
            _ => return None,
        };
        let subject = upwards(&step.path).find(|path| self.quotas.contains_key(*path))?;
        let Some(quota) = self.quotas.get_mut(subject)? else {
            let grows = count > 0 || bytes > 0;
            return grows.then(|| format!("its quota cannot be read: {}", describe(Code::NoAuth)));
        };
        let after = Usage { count: quota.usage.count + count, bytes: quota.usage.bytes + bytes };
        let excess = quota.excesses(quota.usage, after).find(|excess| excess.limit.is_hard);
        if excess.is_none() {
            quota.usage = after;
        }
        excess.map(|excess| excess.to_string())
    }
}

/// Reads the quotas that can apply to the znodes with `prefix`. See [`Check::quotas`].
async fn read_quotas(
    client: &mut Client,
    prefix: &str,
) -> Result<BTreeMap<String, Option<Quota>>, ClientError> {
    let root = String::from_utf8_lossy(QUOTA_PATH);
    let mut quotas = BTreeMap::new();
    let mut subjects = vec!["/".to_owned()];
    while let Some(subject) = subjects.pop() {
        let directory = format!("{root}{}", subject.trim_end_matches('/'));
        let read = async {
            let names = client.children(&directory).await?;
            let paths = names.iter().map(|name| join(&subject, name.as_bytes()));
            subjects.extend(paths.filter(|path| covers(prefix, path)));
            read_quota(client, &directory).await
        };
        match read.await {
            Ok(quota) => quotas.extend(quota.map(|quota| (subject, Some(quota)))),
            Err(ClientError::Refused(code)) if code == Code::NoNode as i32 => {}
            Err(ClientError::Refused(_)) => _ = quotas.insert(subject, None),
            Err(error) => return Err(error),
        }
    }
    Ok(quotas)
}

async fn read_quota(client: &mut Client, directory: &str) -> Result<Option<Quota>, ClientError> {
    let paths = ["limits", "stats"].map(|name| format!("{directory}/zookeeper_{name}"));
    let (limits, _) = client.get(&paths[0]).await?;
    let (stats, _) = client.get(&paths[1]).await?;
    let znodes = [(paths[0].as_bytes(), Some(&limits[..])), (paths[1].as_bytes(), None)];
    let stats = String::from_utf8_lossy(&stats);
    let field = |name| stats.split(',').find_map(|it| it.strip_prefix(name)?.parse().ok());
    let usage = Usage { count: field("count=").unwrap_or(0), bytes: field("bytes=").unwrap_or(0) };
    Ok(Quota::of_znodes(znodes.into_iter()).pop().map(|quota| Quota { usage, ..quota }))
}

/// Returns the size of the step's largest request, without the field for its length.
fn request_bytes(step: &Step<'_>) -> usize {
    // The header, the length of the path, and a version or the flags.
    let fixed = 16 + step.path.len();
    let Some(old) = step.old else { return fixed };
    let data = 4 + old.data().unwrap_or_default().len();
    let entries = old.acl().map(|entry| 12 + entry.scheme.name().len() + entry.id.len());
    let acl = 4 + entries.sum::<usize>();
    let ttl = if let Kind::Ttl(_) = old.kind() { 8 } else { 0 };
    match step.action {
        Action::Create => fixed + data + acl + ttl,
        Action::SetData => fixed + data,
        Action::SetAcl => fixed + acl,
        Action::SetDataAndAcl => fixed + data.max(acl),
        // The requests that advance a counter are below the lowest limit.
        _ => fixed,
    }
}

fn verdict_of(result: Result<(), ClientError>) -> Result<Verdict, ClientError> {
    refusal(&result).map_or_else(|| result.map(|()| None), |code| Ok(Some(describe(code))))
}

/// Returns the path of the parent, or `/` for the root.
fn parent(path: &str) -> &str {
    &path[..path.rfind('/').unwrap_or(0).max(1)]
}

/// Returns `path` and its ancestors, up to the root.
fn upwards(path: &str) -> impl Iterator<Item = &str> {
    successors(Some(path), |path| (*path != "/").then(|| parent(path)))
}
