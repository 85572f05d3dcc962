//! The three implementations that can play a scene, and what each of them offers.

use tenure_lab_models::Protocol;
use tenure_lab_models::raft::Switch;
use tenure_raft_tester::Stage;

/// The implementation that plays a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// The server's own code, in the simulator.
    Server,
    /// The model of the paper's Raft, in the Raft tester.
    Paper,
    /// The model of another protocol.
    Model(Protocol),
}

impl Engine {
    /// Returns the name by which the page knows the engine.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Engine::Server => "server",
            Engine::Paper => "paper",
            Engine::Model(_) => "model",
        }
    }

    /// Returns the word that is displayed before a term number, such as `term` or `view`.
    pub(crate) fn term_name(self) -> &'static str {
        match self {
            Engine::Server | Engine::Paper => "term ",
            Engine::Model(protocol) => protocol.term_name(),
        }
    }

    /// Returns the verbs for which the page may offer buttons; `None` for all.
    pub(crate) fn verbs(self) -> Option<&'static [&'static str]> {
        match self {
            Engine::Server => None,
            Engine::Paper => Some(&[
                "crash", "start", "pause", "resume", "timeout", "cut", "heal", "mute", "deafen",
                "split", "drop", "hold", "put", "get", "lose", "delay", "double", "reorder",
            ]),
            Engine::Model(_) => Some(&[
                "crash", "start", "pause", "resume", "timeout", "cut", "heal", "mute", "deafen",
                "split", "drop", "hold", "put", "get", "power",
            ]),
        }
    }

    /// Returns the name and the label of each mistake that can be switched on.
    pub(crate) fn mistakes(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Engine::Server => Vec::new(),
            Engine::Paper => Switch::BASIC.iter().map(|it| (it.name(), it.label())).collect(),
            Engine::Model(protocol) => {
                protocol.mistakes().iter().map(|it| (it.name, it.about)).collect()
            }
        }
    }
}

/// Returns the heading under which the page lists a switch of the paper's Raft.
pub(crate) fn group_of(switch: Switch) -> &'static str {
    match switch.stage() {
        Stage::Election => "Leader election",
        Stage::Replication => "Log replication",
        Stage::Persistence => "Persistence",
        Stage::Snapshots | Stage::KeyValue => "Snapshots and reads",
        Stage::Sessions | Stage::Availability | Stage::Membership => "Extensions",
    }
}
