//! Finds and signals the processes of a job.
//!
//! A job is the command's process group. On Linux, it also has the groups that the command's
//! descendants have created, as `timeout` and interactive shells do. A daemon, which has started a
//! session of its own with `setsid`, is not part of the job.

use std::fs;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process_group, test_kill_process_group};

/// The processes of a job, as seen by its guard.
pub(super) struct Processes {
    /// The command's process group; `None` once it was empty, since its id may then be reused.
    first_group: Option<Pid>,
}

impl Processes {
    pub(super) fn new(group: Pid) -> Processes {
        Processes { first_group: Some(group) }
    }

    /// Whether any process of the job exists.
    pub(super) fn exist(&mut self) -> bool {
        self.first_group().is_some() || !descendant_groups().is_empty()
    }

    pub(super) fn contain(&self, group: Pid) -> bool {
        self.first_group == Some(group) || descendant_groups().contains(&group)
    }

    /// Sends each of `signals` to all processes.
    pub(super) fn signal(&mut self, signals: &[Signal]) {
        let mut groups = descendant_groups();
        let first = self.first_group().filter(|group| !groups.contains(group));
        groups.extend(first);
        for group in groups {
            for signal in signals {
                // The group has just ended, or belongs to another user and can only be waited for.
                let _ = kill_process_group(group, *signal);
            }
        }
    }

    fn first_group(&mut self) -> Option<Pid> {
        self.first_group.take_if(|group| test_kill_process_group(*group) == Err(Errno::SRCH));
        self.first_group
    }
}

/// Makes this process the parent of each descendant whose parent exits. It can then still find
/// that descendant, and reaps it even in a container without an init process.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(getpid()));
}

/// The ids in a process's `/proc/PID/stat`.
#[derive(Clone, Copy)]
struct Ids {
    process: i32,
    parent: i32,
    group: i32,
    session: i32,
}

impl Ids {
    fn read(directory: &Path) -> Option<Ids> {
        let stat = fs::read(directory.join("stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        // The second field is the program's name in parentheses, and may contain anything.
        let process = stat.split_once(' ')?.0.parse().ok()?;
        let mut after_state = stat.rsplit_once(')')?.1.split_whitespace().skip(1);
        let mut next = || after_state.next()?.parse::<i32>().ok();
        Some(Ids { process, parent: next()?, group: next()?, session: next()? })
    }
}

/// Returns the process groups of this process's descendants that are in its session.
fn descendant_groups() -> Vec<Pid> {
    // `/proc` may be missing, or have the ids of another PID namespace.
    let own = Ids::read(Path::new("/proc/self"));
    let Some(own) = own.filter(|own| Pid::from_raw(own.process) == Some(getpid())) else {
        return Vec::new();
    };
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| Ids::read(&entry.path()));
    let mut others: Vec<Ids> = all.filter(|ids| ids.session == own.session).collect();
    let mut groups = Vec::new();
    let mut parents = vec![own.process];
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |ids| ids.parent == parent) {
            parents.push(child.process);
            let group = Pid::from_raw(child.group).filter(|group| !groups.contains(group));
            groups.extend(group);
        }
    }
    groups
}
