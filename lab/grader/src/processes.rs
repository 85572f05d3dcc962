//! The processes of all nodes of a program.

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_raft_tester::{NodeId, Program, ProgramError};

use crate::process::Process;

/// A program whose nodes are child processes. Dropping it kills them and their descendants.
pub(crate) struct Processes {
    command: Vec<String>,
    step_timeout: Duration,
    /// Whether a node's process is kept for its next `init`, which is much faster than a new one.
    is_reusing: bool,
    running: BTreeMap<NodeId, Process>,
}

impl Processes {
    /// Returns a program that starts one process for each node, with `command`: an executable and
    /// its arguments. A node may take `step_timeout` of real time for each input.
    pub(crate) fn new(command: &[String], step_timeout: Duration) -> Processes {
        assert!(!command.is_empty(), "a command has an executable");
        let command = command.to_vec();
        Processes { command, step_timeout, is_reusing: true, running: BTreeMap::new() }
    }

    /// Returns the same program, but with a new process for each `init`.
    pub(crate) fn without_reuse(&self) -> Processes {
        Processes { is_reusing: false, ..Processes::new(&self.command, self.step_timeout) }
    }

    fn process(&mut self, node: NodeId) -> &mut Process {
        self.running.get_mut(&node).expect("the node was started")
    }
}

impl Program for Processes {
    fn start(&mut self, node: NodeId) -> Result<(), ProgramError> {
        // The spare instance starts after most commits, which is too often for new processes.
        let is_reusing = self.is_reusing || node == NodeId::SPARE;
        if !is_reusing || !self.running.contains_key(&node) {
            self.abort(node);
            let process = Process::spawn(&self.command, self.step_timeout)
                .map_err(|error| ProgramError::Exit(format!("could not be started: {error}")))?;
            self.running.insert(node, process);
        }
        Ok(())
    }

    fn send(&mut self, node: NodeId, line: &str) -> Result<(), ProgramError> {
        self.process(node).send(line)
    }

    fn receive(&mut self, node: NodeId) -> Result<String, ProgramError> {
        self.process(node).receive()
    }

    fn take_stderr(&mut self, node: NodeId) -> String {
        self.running.get_mut(&node).map(Process::take_stderr).unwrap_or_default()
    }

    fn abort(&mut self, node: NodeId) {
        self.running.remove(&node);
    }
}
