//! The interface to the implementation under test.

use crate::protocol::NodeId;

/// The nodes of an implementation of Raft, each of which reads and writes lines of JSON.
///
/// The tester sends one line to a node, and then receives that node's lines up to its `idle`.
pub trait Program {
    /// Prepares `node` for an `init`: at the beginning of a run, and after each crash. The node
    /// may be [`NodeId::SPARE`].
    fn start(&mut self, node: NodeId) -> Result<(), ProgramError>;

    /// Sends a line, which has no line terminator.
    fn send(&mut self, node: NodeId, line: &str) -> Result<(), ProgramError>;

    /// Returns the next line of the node's output.
    fn receive(&mut self, node: NodeId) -> Result<String, ProgramError>;

    /// Returns the diagnostic output of the node since the previous call.
    fn take_stderr(&mut self, node: NodeId) -> String;

    /// Gives up on a node in the middle of a step. The next call for it is `start`.
    fn abort(&mut self, node: NodeId);
}

/// A failure to exchange lines with a node. The text continues a sentence that begins with the
/// node's name, such as `exited with status 1`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ProgramError {
    /// The node has exited, or could not be started.
    Exit(String),
    /// The node does not finish its step.
    Hang(String),
    /// The node has exceeded a limit on its output.
    Flood(String),
    /// The node's output does not follow the protocol.
    Protocol(String),
}
