//! Interventions: faults and requests that a script or an interactive user injects into a run, in
//! addition to the run's random ones.

use tenure_disk::Crash;
use tenure_replica::MemberChange;
use tenure_sim_cluster::Disturbance;

use crate::workload::{Action, LeaseAction, ZooKeeperAction};

/// A fault or a request that is injected into a run from outside.
///
/// Machines are numbered from 0, as in [`Observation::Cut`](crate::Observation::Cut). An
/// intervention that does not apply, such as crashing a machine that is down, has no effect.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Intervention {
    /// Crashes a process or its whole machine. The member stays down until it is started.
    Crash {
        /// The machine to crash.
        machine: usize,
        /// The kind of crash.
        crash: Crash,
    },
    /// Starts a machine that is down.
    Start {
        /// The machine to start.
        machine: usize,
    },
    /// Pauses a process until it is resumed.
    Pause {
        /// The machine whose process is paused.
        machine: usize,
    },
    /// Resumes a paused process.
    Resume {
        /// The machine whose process is resumed.
        machine: usize,
    },
    /// Cuts links, each in one direction. Messages that are already in flight still arrive.
    Cut {
        /// The links to cut, as pairs of the sending and the receiving machine.
        links: Vec<(usize, usize)>,
    },
    /// Makes links lose, delay, duplicate or reorder messages until they are healed.
    Disturb {
        /// The links to disturb, as pairs of the sending and the receiving machine.
        links: Vec<(usize, usize)>,
        /// The kind of disturbance. It replaces any earlier disturbance of these links.
        how: Disturbance,
    },
    /// Removes all cuts and disturbances from links.
    Heal {
        /// The links to heal, as pairs of the sending and the receiving machine.
        links: Vec<(usize, usize)>,
    },
    /// Drops or delays one message in flight.
    Intercept {
        /// The sending and the receiving machine.
        link: (usize, usize),
        /// The position among the link's messages in flight, from 0 for the oldest. Only Raft's
        /// messages, forwarded requests and their responses count.
        position: usize,
        /// The additional delay in microseconds; `None` drops the message.
        delay_us: Option<u64>,
    },
    /// Stalls the disk that holds a member's log.
    StallDisk {
        /// The machine whose disk stalls.
        machine: usize,
        /// The duration of the stall, in microseconds.
        lasts_us: u64,
    },
    /// Takes away all free space of a machine's disks, as other programs might.
    FillDisk {
        /// The machine whose disks are filled.
        machine: usize,
        /// The time for which the disks stay full, in microseconds.
        lasts_us: u64,
    },
    /// Cuts a machine's power, flips a bit or removes a file on its disk, and restarts it. Has no
    /// effect if the cluster could not tolerate the loss of the member.
    RotDisk {
        /// The machine whose disk is corrupted.
        machine: usize,
    },
    /// Changes the rate of a machine's clock.
    Drift {
        /// The machine whose clock changes.
        machine: usize,
        /// The new rate, in millionths of the exact rate. Must be above 0.
        rate_ppm: u64,
    },
    /// Makes a member take a checkpoint, even if none is due.
    Checkpoint {
        /// The machine of the member that takes the checkpoint.
        machine: usize,
    },
    /// Makes a member's election timeout elapse, by advancing its clock to the deadline. Has no
    /// effect on a leader.
    EndTimer {
        /// The machine whose clock is advanced.
        machine: usize,
    },
    /// Starts a new client that sends one request to a member, and never retries it.
    Request {
        /// The machine that receives the request.
        machine: usize,
        /// The request.
        action: Action,
    },
    /// Makes a client send a write with a session id (a lease) and a serial number, so that the
    /// write can be resent without being executed twice. Before its first write, the client waits
    /// until that lease is granted.
    Send {
        /// The machine that receives the write.
        machine: usize,
        /// A number that identifies the client in later interventions.
        client: u16,
        /// The write.
        action: Action,
    },
    /// Makes a client that `Send` has started resend its last write, whether or not that write got
    /// a response.
    SendAgain {
        /// The machine that receives the write.
        machine: usize,
        /// The client's number, as given in [`Intervention::Send`].
        client: u16,
    },
    /// Sends one request about a lease to a member, and never retries it.
    Lease {
        /// The machine that receives the request.
        machine: usize,
        /// The request.
        action: LeaseAction,
    },
    /// Makes a ZooKeeper client perform an action.
    ZooKeeper {
        /// The machine to connect to, if the action is a connect. Other actions use the client's
        /// existing connection.
        machine: usize,
        /// The client's number.
        client: u8,
        /// The action to perform.
        action: ZooKeeperAction,
    },
    /// Requests a transfer of leadership from a leader.
    Transfer {
        /// The machine of the leader.
        machine: usize,
        /// The machine of the intended successor.
        target: usize,
    },
    /// Requests a membership change from a member.
    Change {
        /// The machine that receives the request.
        machine: usize,
        /// The requested change.
        change: MemberChange,
    },
}

impl Intervention {
    /// All machines that the intervention refers to.
    pub(crate) fn machines(&self) -> Vec<usize> {
        match self {
            Intervention::Crash { machine, .. }
            | Intervention::Start { machine }
            | Intervention::Pause { machine }
            | Intervention::Resume { machine }
            | Intervention::StallDisk { machine, .. }
            | Intervention::FillDisk { machine, .. }
            | Intervention::RotDisk { machine }
            | Intervention::Drift { machine, .. }
            | Intervention::Checkpoint { machine }
            | Intervention::EndTimer { machine }
            | Intervention::Request { machine, .. }
            | Intervention::Send { machine, .. }
            | Intervention::SendAgain { machine, .. }
            | Intervention::Lease { machine, .. }
            | Intervention::ZooKeeper { machine, .. }
            | Intervention::Change { machine, .. } => vec![*machine],
            Intervention::Transfer { machine, target } => vec![*machine, *target],
            Intervention::Intercept { link: (from, to), .. } => vec![*from, *to],
            Intervention::Cut { links }
            | Intervention::Disturb { links, .. }
            | Intervention::Heal { links } => {
                links.iter().flat_map(|&(from, to)| [from, to]).collect()
            }
        }
    }
}
