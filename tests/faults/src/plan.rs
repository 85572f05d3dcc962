//! Draws the faults from the seed, in rounds of one to three faults, each with a start and an end.
//!
//! The kinds of faults are drawn like cards from a shuffled deck, so that a short run covers as
//! many kinds as possible, and a long run has each kind equally often.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use tenure_proxy::{Link, Outage};
use tenure_workload::Random;

/// The bandwidths of rate-limited links, in bytes per second: some below and some above the
/// clients' write rate.
const NARROW_BYTES_PER_S: [u64; 3] = [300_000, 1 << 20, 10 << 20];

/// A kind of fault. The plan draws kinds, and the report counts faults by kind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    Kill,
    KillSeveral,
    PowerLoss,
    PowerLossSeveral,
    PowerLossAll,
    Stop,
    Pause,
    PauseSeveral,
    Isolate,
    OneWay,
    Bridge,
    Split,
    Slow,
    FullDisk,
    Garbage,
    MoveLeader,
    Replace,
}

impl Kind {
    pub(crate) const ALL: [Kind; 17] = [
        Kind::Kill,
        Kind::KillSeveral,
        Kind::PowerLoss,
        Kind::PowerLossSeveral,
        Kind::PowerLossAll,
        Kind::Stop,
        Kind::Pause,
        Kind::PauseSeveral,
        Kind::Isolate,
        Kind::OneWay,
        Kind::Bridge,
        Kind::Split,
        Kind::Slow,
        Kind::FullDisk,
        Kind::Garbage,
        Kind::MoveLeader,
        Kind::Replace,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Kill => "kill -9 of one",
            Kind::KillSeveral => "kill -9 of several at once",
            Kind::PowerLoss => "power loss of one",
            Kind::PowerLossSeveral => "power loss of a majority",
            Kind::PowerLossAll => "power loss of all",
            Kind::Stop => "SIGTERM",
            Kind::Pause => "SIGSTOP of one",
            Kind::PauseSeveral => "SIGSTOP of several",
            Kind::Isolate => "one cut off, both ways",
            Kind::OneWay => "cut off one way",
            Kind::Bridge => "two that do not reach each other",
            Kind::Split => "nobody reaches anybody",
            Kind::Slow => "slow links",
            Kind::FullDisk => "full disk",
            Kind::Garbage => "garbage on every port",
            Kind::MoveLeader => "leader moved",
            Kind::Replace => "member replaced, its disk empty",
        }
    }

    pub(crate) fn is_power_loss(self) -> bool {
        matches!(self, Kind::PowerLoss | Kind::PowerLossSeveral | Kind::PowerLossAll)
    }

    /// Whether this kind of fault needs nothing but a member's process and its disk.
    pub(crate) fn suits_any_program(self) -> bool {
        let is_signal = matches!(self, Kind::Stop | Kind::Pause | Kind::PauseSeveral);
        is_signal || matches!(self, Kind::Kill | Kind::KillSeveral) || self.is_power_loss()
    }

    /// Whether this kind of fault never disturbs a member for long.
    fn is_gentle(self) -> bool {
        match self {
            Kind::Slow | Kind::Garbage | Kind::MoveLeader => true,
            Kind::Kill
            | Kind::KillSeveral
            | Kind::PowerLoss
            | Kind::PowerLossSeveral
            | Kind::PowerLossAll
            | Kind::Stop
            | Kind::Pause
            | Kind::PauseSeveral
            | Kind::Isolate
            | Kind::OneWay
            | Kind::Bridge
            | Kind::Split
            | Kind::FullDisk
            | Kind::Replace => false,
        }
    }
}

/// The moment at which the power is cut. It refers to the first of the affected members.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Moment {
    Any,
    Checkpoint,
    Compaction,
    SnapshotTransfer,
}

impl Moment {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Moment::Any => "at any moment",
            Moment::Checkpoint => "during a checkpoint",
            Moment::Compaction => "during a compaction",
            Moment::SnapshotTransfer => "during a snapshot transfer",
        }
    }
}

/// The concrete action of a fault. Members are identified by their index.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Kills these members at once with SIGKILL, and restarts them when the fault ends.
    Kill(Vec<usize>),
    /// Cuts the power of these members at once, and restarts them when the fault ends.
    CutPower(Vec<usize>, Moment),
    /// Stops the member with SIGTERM, and restarts it when the fault ends.
    Stop(usize),
    /// Pauses these members with SIGSTOP, and resumes them with SIGCONT when the fault ends.
    Pause(Vec<usize>),
    /// Puts the `links` into the state `link`, and opens them again when the fault ends.
    Links { links: Vec<(usize, usize)>, link: Link },
    /// Fills the member's disk until the fault ends. With `start_without_space`, also kills and
    /// restarts the member while its disk is full.
    FillDisk { member: usize, start_without_space: bool },
    /// Sends invalid bytes to all ports of all members.
    Garbage,
    /// Repeatedly transfers leadership to a random other member.
    MoveLeader,
    /// Removes the member from the cluster and deletes its data. When the fault ends, the member is
    /// added again and started.
    Replace(usize),
}

/// A fault: its action, its start and its end, relative to the beginning of its round (a group of
/// overlapping faults).
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fault {
    pub(crate) kind: Kind,
    pub(crate) action: Action,
    pub(crate) begins: Duration,
    pub(crate) ends: Duration,
}

/// Faults that overlap in time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Round {
    pub(crate) faults: Vec<Fault>,
}

impl Round {
    /// Whether the faults leave a connected majority, assuming that each lasts for the whole round.
    /// If so, the cluster must stay available.
    pub(crate) fn leaves_a_majority(&self, members: usize) -> bool {
        let harmed = self.harmed();
        let broken: BTreeSet<(usize, usize)> =
            self.faults.iter().flat_map(Fault::broken_links).collect();
        let works = |set: u32| {
            let of_set: Vec<usize> = (0..members).filter(|at| set & (1 << at) != 0).collect();
            let is_whole = of_set.iter().all(|at| !harmed.contains(at));
            let mut pairs =
                of_set.iter().flat_map(|&from| of_set.iter().map(move |&to| (from, to)));
            of_set.len() > members / 2 && is_whole && pairs.all(|pair| !broken.contains(&pair))
        };
        (0..1_u32 << members).any(works)
    }

    /// Whether a fault of this kind may be added to the round.
    ///
    /// A membership change needs a majority, so it is combined only with faults that never disturb
    /// a member for long.
    fn has_space_for(&self, kind: Kind) -> bool {
        let has_change = self.faults.iter().any(|fault| fault.kind == Kind::Replace);
        let is_gentle = self.faults.iter().all(|fault| fault.kind.is_gentle());
        (kind != Kind::Replace || is_gentle) && (!has_change || kind.is_gentle())
    }

    /// Returns the members whose process or disk has a fault in this round.
    fn harmed(&self) -> BTreeSet<usize> {
        self.faults.iter().flat_map(|fault| fault.action.harmed()).collect()
    }
}

impl Action {
    fn harmed(&self) -> Vec<usize> {
        match self {
            Action::Kill(members) | Action::CutPower(members, _) | Action::Pause(members) => {
                members.clone()
            }
            Action::Stop(member) | Action::Replace(member) | Action::FillDisk { member, .. } => {
                vec![*member]
            }
            Action::Links { .. } | Action::Garbage | Action::MoveLeader => Vec::new(),
        }
    }
}

impl Fault {
    fn broken_links(&self) -> Vec<(usize, usize)> {
        match &self.action {
            Action::Links { links, link: Link { outage: Some(_), .. } } => links.clone(),
            Action::Links { link: Link { outage: None, .. }, .. }
            | Action::Kill(_)
            | Action::CutPower(..)
            | Action::Stop(_)
            | Action::Pause(_)
            | Action::FillDisk { .. }
            | Action::Garbage
            | Action::MoveLeader
            | Action::Replace(_) => Vec::new(),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = |members: &[usize]| {
            members.iter().map(|at| format!("n{}", at + 1)).collect::<Vec<_>>().join(" ")
        };
        match self {
            Action::Kill(members) => write!(f, "kill -9 {}", names(members)),
            Action::CutPower(members, moment) => {
                write!(f, "power loss of {} {}", names(members), moment.name())
            }
            Action::Stop(member) => write!(f, "SIGTERM {}", names(&[*member])),
            Action::Pause(members) => write!(f, "SIGSTOP {}", names(members)),
            Action::Links { links, link } => {
                let link_names =
                    links.iter().map(|(from, to)| format!("n{}→n{}", from + 1, to + 1));
                write!(f, "{link}: {}", link_names.collect::<Vec<_>>().join(" "))
            }
            Action::FillDisk { member, start_without_space } => {
                let start = if *start_without_space { ", started once without space" } else { "" };
                write!(f, "full disk of {}{start}", names(&[*member]))
            }
            Action::Garbage => write!(f, "garbage on every port"),
            Action::MoveLeader => write!(f, "leadership moved around"),
            Action::Replace(member) => write!(f, "{} removed, and added again", names(&[*member])),
        }
    }
}

/// The generator of rounds of faults.
pub(crate) struct Plan {
    random: Random,
    members: usize,
    /// The members whose disks can be filled.
    small_disks: Vec<usize>,
    /// The kinds of faults in this run.
    kinds: Vec<Kind>,
    /// The kinds of faults that have yet to be drawn, in random order. Refilled with all of the
    /// run's kinds when it is empty.
    deck: Vec<Kind>,
}

impl Plan {
    pub(crate) fn new(
        random: Random,
        members: usize,
        small_disks: Vec<usize>,
        kinds: Vec<Kind>,
    ) -> Plan {
        assert!(!kinds.is_empty(), "there is something to draw from");
        Plan { random, members, small_disks, kinds, deck: Vec::new() }
    }

    /// Draws the next round of one to three faults. With a probability of one half, a fault picks
    /// the leader as its first victim.
    pub(crate) fn next_round(&mut self, leader: Option<usize>) -> Round {
        let count = self.random.pick(&[1, 1, 2, 2, 3]);
        let mut round = Round { faults: Vec::new() };
        while round.faults.len() < count {
            let kind = self.deal();
            if !round.has_space_for(kind) {
                self.deck.push(kind);
                break;
            }
            let order = self.victims(leader);
            let order: Vec<usize> =
                order.into_iter().filter(|at| !round.harmed().contains(at)).collect();
            // There is no action if no suitable member is left for this kind of fault.
            if let Some(action) = self.action(kind, &order) {
                let begins = if round.faults.is_empty() { 0 } else { self.random.below(2_000) };
                let lasts = self.lasts_ms(kind);
                let begins = Duration::from_millis(begins);
                let lasts = Duration::from_millis(lasts);
                round.faults.push(Fault { kind, action, begins, ends: begins + lasts });
            } else {
                // A kind that lacks only unharmed members begins the next round.
                if !round.faults.is_empty() {
                    self.deck.push(kind);
                }
                break;
            }
        }
        round
    }

    fn deal(&mut self) -> Kind {
        if self.deck.is_empty() {
            let order = self.random.shuffled(self.kinds.len());
            self.deck = order.into_iter().map(|at| self.kinds[at]).collect();
        }
        self.deck.pop().expect("it has just been filled")
    }

    /// Returns all members in the order in which a fault picks its victims: at random, but in half
    /// of the cases with the leader first.
    fn victims(&mut self, leader: Option<usize>) -> Vec<usize> {
        let mut order = self.random.shuffled(self.members);
        if let Some(leader) = leader
            && self.random.percent(50)
        {
            order.sort_by_key(|&at| at != leader);
        }
        order
    }

    fn lasts_ms(&mut self, kind: Kind) -> u64 {
        let (low, high) = match kind {
            Kind::Kill | Kind::KillSeveral | Kind::Stop => (100, 4_000),
            Kind::PowerLoss | Kind::PowerLossSeveral | Kind::PowerLossAll => (0, 1_500),
            // A pause outlasts the election timeout and the idle timeout of connections, and
            // sometimes the handshake timeout.
            Kind::Pause | Kind::PauseSeveral => (3_200, 8_000),
            Kind::Isolate | Kind::OneWay | Kind::Bridge | Kind::Split => (500, 7_000),
            Kind::Slow | Kind::Garbage | Kind::MoveLeader | Kind::Replace => (2_000, 5_000),
            Kind::FullDisk => (4_000, 8_000),
        };
        self.random.between(low, high)
    }

    fn action(&mut self, kind: Kind, order: &[usize]) -> Option<Action> {
        let &first = order.first()?;
        let others: Vec<usize> = (0..self.members).filter(|&at| at != first).collect();
        let action = match kind {
            Kind::Kill => Action::Kill(vec![first]),
            Kind::Stop => Action::Stop(first),
            Kind::Pause => Action::Pause(vec![first]),
            Kind::KillSeveral => Action::Kill(self.several(order)?),
            Kind::PowerLoss => self.cut_power(order, 1)?,
            Kind::PowerLossSeveral => self.cut_power(order, self.members / 2 + 1)?,
            Kind::PowerLossAll => self.cut_power(order, self.members)?,
            Kind::PauseSeveral => Action::Pause(self.several(order)?),
            Kind::Isolate => {
                let links = others.iter().flat_map(|&other| [(first, other), (other, first)]);
                Action::Links { links: links.collect(), link: self.break_link() }
            }
            Kind::OneWay => {
                let other = self.random.pick(&others);
                let links = match self.random.below(3) {
                    0 => vec![(first, other)],
                    1 => others.iter().map(|&other| (first, other)).collect(),
                    _ => others.iter().map(|&other| (other, first)).collect(),
                };
                Action::Links { links, link: self.break_link() }
            }
            Kind::Bridge => {
                let other = self.random.pick(&others);
                Action::Links {
                    links: vec![(first, other), (other, first)],
                    link: self.break_link(),
                }
            }
            Kind::Split => Action::Links { links: self.all_links(), link: self.break_link() },
            Kind::Slow => {
                let link = if self.random.percent(50) {
                    Link::delayed(Duration::from_millis(self.random.between(20, 400)))
                } else {
                    Link::throttled(self.random.pick(&NARROW_BYTES_PER_S))
                };
                let links =
                    self.all_links().into_iter().filter(|_| self.random.percent(50)).collect();
                Action::Links { links, link }
            }
            Kind::FullDisk => {
                let member = *order.iter().find(|at| self.small_disks.contains(at))?;
                Action::FillDisk { member, start_without_space: self.random.percent(50) }
            }
            Kind::Garbage => Action::Garbage,
            Kind::MoveLeader => Action::MoveLeader,
            Kind::Replace if self.members > 2 => Action::Replace(first),
            Kind::Replace => return None,
        };
        Some(action)
    }

    /// Picks a moment, and `count` members from the front of `order`, if it has as many.
    fn cut_power(&mut self, order: &[usize], count: usize) -> Option<Action> {
        let moment = match self.random.below(8) {
            // A member that is down already could keep the moment from coming.
            _ if order.len() < self.members => Moment::Any,
            0..2 => Moment::Any,
            2..4 => Moment::Checkpoint,
            4..6 => Moment::Compaction,
            _ => Moment::SnapshotTransfer,
        };
        Some(Action::CutPower(order.get(..count)?.to_vec(), moment))
    }

    /// Picks at least a majority of all members from the front of `order`. Returns `None` if
    /// `order` has too few members.
    fn several(&mut self, order: &[usize]) -> Option<Vec<usize>> {
        let fewest = self.members / 2 + 1;
        (order.len() >= fewest).then(|| {
            let count = self.random.between(fewest as u64, order.len() as u64);
            order[..count as usize].to_vec()
        })
    }

    fn break_link(&mut self) -> Link {
        Link::broken(self.random.pick(&[Outage::Reset, Outage::Stall, Outage::Drop]))
    }

    fn all_links(&self) -> Vec<(usize, usize)> {
        let pairs = (0..self.members).flat_map(|from| (0..self.members).map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(actions: &[Action]) -> Round {
        let begins = Duration::ZERO;
        let ends = Duration::ZERO;
        let fault =
            |action: &Action| Fault { kind: Kind::Kill, action: action.clone(), begins, ends };
        Round { faults: actions.iter().map(fault).collect() }
    }

    fn cut(links: &[(usize, usize)]) -> Action {
        Action::Links { links: links.to_vec(), link: Link::broken(Outage::Reset) }
    }

    #[test]
    fn leaves_a_majority_accounts_for_kills_pauses_and_cuts() {
        let leaves = |actions: &[Action]| round(actions).leaves_a_majority(3);
        assert!(leaves(&[Action::Garbage]));
        assert!(leaves(&[Action::Kill(vec![1])]));
        assert!(!leaves(&[Action::Kill(vec![1]), Action::Pause(vec![2])]));
        assert!(leaves(&[cut(&[(0, 1), (1, 0)])]), "a bridge");
        assert!(!leaves(&[cut(&[(0, 1)]), Action::Stop(2)]));
        assert!(leaves(&[cut(&[(0, 1)]), Action::Stop(1)]));
        let slow = Action::Links { links: vec![(0, 1)], link: Link::delayed(Duration::ZERO) };
        assert!(leaves(&[slow, Action::Stop(2)]));
    }

    #[test]
    fn plan_draws_every_fault_kind_and_hits_a_member_once_per_round() {
        let mut plan = Plan::new(Random::new(1), 3, vec![0], Kind::ALL.to_vec());
        let mut kinds = BTreeSet::new();
        for _ in 0..200 {
            let round = plan.next_round(Some(2));
            let harmed: Vec<usize> =
                round.faults.iter().flat_map(|fault| fault.action.harmed()).collect();
            assert_eq!(harmed.len(), round.harmed().len(), "{round:?}");
            let rough = round.faults.iter().filter(|fault| !fault.kind.is_gentle()).count();
            let has_change = round.faults.iter().any(|fault| fault.kind == Kind::Replace);
            assert!(!has_change || rough == 1, "{round:?}");
            kinds.extend(round.faults.iter().map(|fault| fault.kind));
        }
        assert_eq!(kinds.len(), Kind::ALL.len());
    }

    #[test]
    fn disk_full_fault_is_not_drawn_without_a_small_disk() {
        let mut plan = Plan::new(Random::new(1), 3, Vec::new(), Kind::ALL.to_vec());
        let kinds: BTreeSet<Kind> =
            (0..200).flat_map(|_| plan.next_round(None).faults).map(|fault| fault.kind).collect();
        assert_eq!(kinds.len(), Kind::ALL.len() - 1);
    }
}
