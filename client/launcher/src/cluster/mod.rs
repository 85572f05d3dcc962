//! The members of a cluster, and the command lines that start them.

use std::ffi::OsString;
use std::process::{Command, ExitStatus};

use tokio::time::sleep;

use crate::POLL_INTERVAL;
use crate::error::Error;
use crate::member::{AsMember, Member};

/// A cluster on this machine. Dropping it kills the members, and keeps their files.
pub struct Cluster<M = Member> {
    /// The members. A caller may add and remove some.
    pub members: Vec<M>,
    /// Further flags for all members. They follow the launcher's own, and so override them.
    pub flags: Vec<OsString>,
    server: Box<dyn Fn(usize) -> Command + Send + Sync>,
    /// The value of `--initial-cluster` with which the cluster was created.
    founders: String,
}

impl<M: AsMember> Cluster<M> {
    /// Creates a cluster whose founders are `members`, without starting them.
    ///
    /// At each start of a member, `server` gets its position, and returns the beginning of its
    /// command line: the program, `serve` for Tenure, and any flags of that member alone.
    pub fn new(
        members: Vec<M>,
        server: impl Fn(usize) -> Command + Send + Sync + 'static,
    ) -> Cluster<M> {
        let founders = initial_cluster(&members);
        Cluster { members, flags: Vec::new(), server: Box::new(server), founders }
    }

    /// Returns the command that starts the member at `position` as a founder, or restarts it. A
    /// caller can override any flag by appending it again.
    pub fn command(&self, position: usize) -> Command {
        let mut command = (self.server)(position);
        command.args(self.members[position].as_member().flags());
        command.args(["--initial-cluster", &self.founders]).args(&self.flags);
        command
    }

    /// Returns the command with which the member at `position` joins the running cluster.
    pub fn joining_command(&self, position: usize) -> Command {
        let mut command = self.command(position);
        command.args(["--initial-cluster", &self.initial_cluster()]);
        command.args(["--initial-cluster-state", "existing"]);
        command
    }

    /// Returns a value for `--initial-cluster` that lists the current members.
    pub fn initial_cluster(&self) -> String {
        initial_cluster(&self.members)
    }

    /// Returns the client addresses of all members, as a value for `--endpoints`.
    pub fn endpoints(&self) -> String {
        list(&self.members, |member| format!("{}:{}", member.host, member.client_port))
    }

    /// Fails if a member has exited unnoticed.
    pub fn check_running(&self) -> Result<(), Error> {
        self.members.iter().try_for_each(M::check_running)
    }
}

impl Cluster {
    /// Starts the members that are not running, without waiting for them. Returns their positions.
    pub fn launch_missing(&mut self) -> Result<Vec<usize>, Error> {
        let is_missing = |position: &usize| !self.members[*position].is_running();
        let missing: Vec<usize> = (0..self.members.len()).filter(is_missing).collect();
        for &position in &missing {
            let command = self.command(position);
            self.members[position].launch(command)?;
        }
        Ok(missing)
    }

    /// Waits until any member exits, and [takes its exit](Member::take_exit). Returns its position
    /// and its exit status.
    pub async fn next_exit(&mut self) -> (usize, ExitStatus) {
        loop {
            for (position, member) in self.members.iter_mut().enumerate() {
                if let Some(status) = member.take_exit() {
                    return (position, status);
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn initial_cluster(members: &[impl AsMember]) -> String {
    list(members, |member| format!("{}={}", member.name, member.peer_url()))
}

/// Returns the `entry` of each member, separated by commas.
fn list(members: &[impl AsMember], entry: impl Fn(&Member) -> String) -> String {
    members.iter().map(|member| entry(member.as_member())).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests;
