//! External interventions in a run, besides the faults that its plan draws: a scene's script, or a
//! person who tries things out.

use tenure_disk::Crash;
use tenure_replica::MemberChange;

use crate::plan::Disturbance;
use crate::workload::{Action, LeaseAction, ZooKeeperAction};

/// One intervention. Machines are numbered from 0, as in
/// [`Observation::Cut`](crate::Observation::Cut). Where it makes no sense (a machine that is down
/// cannot crash), nothing happens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Intervention {
    /// A process dies, alone or with its machine, and stays down until it is started.
    Crash {
        /// The machine.
        machine: usize,
        /// The kind of crash.
        crash: Crash,
    },
    /// A machine that is down starts.
    Start {
        /// The machine.
        machine: usize,
    },
    /// A process is paused until it is resumed.
    Pause {
        /// The machine.
        machine: usize,
    },
    /// A paused process continues as if nothing had happened.
    Resume {
        /// The machine.
        machine: usize,
    },
    /// Links are cut, each from one machine to another. Messages that are on their way still
    /// arrive.
    Cut {
        /// The links.
        links: Vec<(usize, usize)>,
    },
    /// Links treat their messages badly, until they are healed.
    Disturb {
        /// The links.
        links: Vec<(usize, usize)>,
        /// In which way. It replaces an earlier one.
        how: Disturbance,
    },
    /// Links work again, however they were cut or disturbed.
    Heal {
        /// The links.
        links: Vec<(usize, usize)>,
    },
    /// The disk of a log stalls.
    StallDisk {
        /// The machine.
        machine: usize,
        /// For how long.
        lasts_us: u64,
    },
    /// Other programs take all free space of a disk.
    FillDisk {
        /// The machine.
        machine: usize,
        /// For how long.
        lasts_us: u64,
    },
    /// A machine loses power, a bit or a file of its disk is lost, and it starts again. Nothing
    /// happens if the cluster could not do without the member.
    RotDisk {
        /// The machine.
        machine: usize,
    },
    /// A clock runs at another rate.
    Drift {
        /// The machine.
        machine: usize,
        /// The rate, above 0: 1,000,000 is exact.
        rate_ppm: u64,
    },
    /// A member takes a checkpoint, though none is due.
    Checkpoint {
        /// The machine.
        machine: usize,
    },
    /// A member that waits for a leader, or for votes, has waited long enough: its clock jumps to
    /// the end of the election timeout.
    EndTimer {
        /// The machine.
        machine: usize,
    },
    /// A new client sends one request to a member, and never repeats it.
    Request {
        /// The machine.
        machine: usize,
        /// The request.
        action: Action,
    },
    /// A client that can repeat its writes sends one to a member. It has a session, and takes the
    /// time to begin one first.
    Send {
        /// The machine.
        machine: usize,
        /// The number of the client.
        client: u16,
        /// The write.
        action: Action,
    },
    /// It sends its last write to a member again, whether or not it got a response.
    SendAgain {
        /// The machine.
        machine: usize,
        /// The number of the client.
        client: u16,
    },
    /// A client with a lease sends one request to a member, and never repeats it.
    Lease {
        /// The machine.
        machine: usize,
        /// The request.
        action: LeaseAction,
    },
    /// A client of ZooKeeper acts.
    ZooKeeper {
        /// The machine that it connects to; other actions use the connection that it has.
        machine: usize,
        /// The client's number.
        client: u8,
        /// What it does.
        action: ZooKeeperAction,
    },
    /// A leader is asked to transfer leadership.
    Transfer {
        /// The machine of the leader.
        machine: usize,
        /// The machine of its successor.
        target: usize,
    },
    /// A member is asked for a membership change.
    Change {
        /// The machine.
        machine: usize,
        /// The change.
        change: MemberChange,
    },
}

impl Intervention {
    /// All machines that it names.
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
            Intervention::Cut { links }
            | Intervention::Disturb { links, .. }
            | Intervention::Heal { links } => {
                links.iter().flat_map(|&(from, to)| [from, to]).collect()
            }
        }
    }
}
