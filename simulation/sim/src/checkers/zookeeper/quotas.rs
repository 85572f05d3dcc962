//! A reference model of ZooKeeper's quotas, which counts a subtree whenever its usage is needed.

use std::collections::BTreeMap;

/// The data of each znode of a tree, by path.
pub(super) type Contents<'a> = BTreeMap<&'a str, &'a [u8]>;

/// A number of znodes, and a number of bytes.
type Amounts = [usize; 2];

/// The hard limits of a tree's quotas, by the path that they apply to.
pub(super) struct Quotas(BTreeMap<String, Amounts>);

impl Quotas {
    pub(super) fn of(tree: &Contents<'_>) -> Quotas {
        let quota = |path: &&str| {
            let subject = subject_of_stats(path)?;
            let text = String::from_utf8_lossy(tree.get(&*path.replace("_stats", "_limits"))?);
            let limit = |name| text.split(';').find_map(|it| it.strip_prefix(name)?.parse().ok());
            let limits = ["countHardLimit=", "byteHardLimit="].map(limit);
            Some((subject.to_owned(), limits.map(|limit| limit.unwrap_or(usize::MAX))))
        };
        Quotas(tree.keys().filter_map(quota).collect())
    }

    /// Returns the data that a client reads at `path`, if that is the `zookeeper_stats` of a quota.
    pub(super) fn stats(&self, tree: &Contents<'_>, path: &str) -> Option<String> {
        let subject = subject_of_stats(path).filter(|&it| self.0.contains_key(it))?;
        let [count, bytes] = self.usage(tree, subject);
        Some(format!("count={count},bytes={bytes}"))
    }

    /// Returns the index of the operation at which a transaction fails because of a hard limit.
    /// `steps` has the tree after each operation.
    pub(super) fn rejected(&self, before: &Contents<'_>, steps: &[Contents<'_>]) -> Option<usize> {
        let first_over = |subject: &str, kind: usize| {
            let allowed = self.0[subject][kind].max(self.usage(before, subject)[kind]);
            let is_over = |tree| self.usage(tree, subject)[kind] > allowed;
            steps.last().filter(|last| is_over(last)).and(steps.iter().position(is_over))
        };
        self.0.keys().flat_map(|it| [first_over(it, 0), first_over(it, 1)]).flatten().min()
    }

    fn usage(&self, tree: &Contents<'_>, subject: &str) -> Amounts {
        let innermost = |path: &str| {
            self.0.keys().rfind(|it| format!("{path}/").starts_with(&format!("{it}/")))
        };
        let counted =
            tree.iter().filter(|(path, _)| innermost(path).is_some_and(|it| it == subject));
        counted.fold([0, 0], |[count, bytes], (_, data)| [count + 1, bytes + data.len()])
    }
}

fn subject_of_stats(path: &str) -> Option<&str> {
    path.strip_prefix("/zookeeper/quota")?.strip_suffix("/zookeeper_stats")
}
