//! The parameters of a run, and their notation in a script file.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use serde_json::value::RawValue;

use crate::protocol::quote;
use crate::rule::Rule;
use crate::script::{Step, parse_script};
use crate::stage::Stage;

/// The maximum number of nodes.
pub const MAX_NODES: usize = 9;

/// The content of a node's simulated disk: JSON values by key.
pub type Disk = BTreeMap<String, Box<RawValue>>;

/// The parameters of a run, which determine it completely.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The stage, which determines what is required of the program.
    pub stage: Stage,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of nodes that are voters at first, in the stage `membership`; `None` for all.
    pub voters: Option<usize>,
    /// The seed of the network's and the nodes' random numbers.
    pub seed: u64,
    /// The number of applied entries at which a node is to compact its log; `None` for never.
    pub snapshot_entries: Option<u64>,
    /// The initial disks of the first nodes. The disks of the other nodes are empty.
    pub disks: Vec<Disk>,
    /// The faults, repairs and client requests. They must name only nodes that exist.
    pub steps: Vec<Step>,
    /// The time at which the script ends, in milliseconds. Later steps are ignored.
    pub length_ms: u64,
    /// The election timeout for which the script's times are meant. If there is one, the times are
    /// scaled to the program's timeout.
    pub election_timeout_ms: Option<u64>,
    /// The checks that follow the script.
    pub ending: Ending,
    /// The rules that are not checked.
    pub ignored: Vec<Rule>,
}

impl Plan {
    /// Returns a plan without steps, snapshots or a recovery phase.
    pub fn new(nodes: usize, seed: u64, length_ms: u64) -> Plan {
        Plan {
            stage: Stage::KeyValue,
            nodes,
            voters: None,
            seed,
            snapshot_entries: None,
            disks: Vec::new(),
            steps: Vec::new(),
            length_ms,
            election_timeout_ms: None,
            ending: Ending::Stop,
            ignored: Vec::new(),
        }
    }

    /// Returns the number of faults among the steps. Repairs and client requests do not count.
    pub fn faults(&self) -> usize {
        self.steps.iter().filter(|step| step.action.is_fault()).count()
    }
}

/// The phase that follows the script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The run ends with its script, and nothing is repaired.
    Stop,
    /// All faults are repaired, and the cluster must make the progress that the stage requires.
    Recover,
    /// As `Recover`; a long phase without faults then bounds elections and traffic.
    Steady,
}

impl Ending {
    const ALL: [Ending; 3] = [Ending::Stop, Ending::Recover, Ending::Steady];

    fn name(self) -> &'static str {
        match self {
            Ending::Stop => "stop",
            Ending::Recover => "recover",
            Ending::Steady => "steady",
        }
    }
}

/// Writes the plan as a script file, which has neither the disks nor the ignored rules.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { stage, nodes, seed, length_ms, ending, .. } = self;
        write!(f, "stage {}, nodes {nodes}, seed {seed}, length_ms {length_ms}", stage.name())?;
        if let Some(count) = self.voters {
            write!(f, ", voters {count}")?;
        }
        if let Some(count) = self.snapshot_entries {
            write!(f, ", snapshot_entries {count}")?;
        }
        if let Some(timeout_ms) = self.election_timeout_ms {
            write!(f, ", election_timeout {timeout_ms}")?;
        }
        writeln!(f, ", ending {}", ending.name())?;
        self.steps.iter().try_for_each(|step| writeln!(f, "{step}"))
    }
}

/// Parses a script file. The error names the invalid setting or step.
impl FromStr for Plan {
    type Err = String;

    fn from_str(text: &str) -> Result<Plan, String> {
        let (steps, settings): (Vec<&str>, Vec<&str>) = text
            .lines()
            .flat_map(|line| line.split_once('#').map_or(line, |(code, _)| code).split(','))
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .partition(|item| item.starts_with(|first: char| first.is_ascii_digit()));
        let mut plan = Plan { ending: Ending::Recover, ..Plan::new(3, 1, 0) };
        for setting in settings {
            set(&mut plan, setting).map_err(|reason| format!("“{}”: {reason}", quote(setting)))?;
        }
        plan.steps = parse_script(&steps.join("\n"), plan.nodes)?;
        plan.length_ms = plan.steps.iter().map(|step| step.at_ms).fold(plan.length_ms, u64::max);
        let is_admin = |step: &Step| step.action.is_administrative();
        if plan.stage != Stage::Membership
            && (plan.voters.is_some() || plan.steps.iter().any(is_admin))
        {
            return Err("voters, changes and transfers need “stage membership”".to_owned());
        }
        if plan.voters > Some(plan.nodes) {
            return Err("there are more voters than nodes".to_owned());
        }
        Ok(plan)
    }
}

fn set(plan: &mut Plan, setting: &str) -> Result<(), String> {
    let [name, value] = setting.split_whitespace().collect::<Vec<_>>()[..] else {
        return Err("expected a setting and its value, or a time and a verb".to_owned());
    };
    let number = |range: RangeInclusive<u64>| {
        let number = value.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| format!("expected a number from {} to {}", range.start(), range.end()))
    };
    match name {
        "stage" => plan.stage = Stage::named(value).ok_or("unknown stage")?,
        "nodes" => plan.nodes = number(1..=MAX_NODES as u64)? as usize,
        "voters" => plan.voters = Some(number(1..=MAX_NODES as u64)? as usize),
        "seed" => plan.seed = number(0..=u64::MAX)?,
        "length_ms" => plan.length_ms = number(0..=u32::MAX.into())?,
        "snapshot_entries" => plan.snapshot_entries = Some(number(1..=1_000)?),
        "election_timeout" => plan.election_timeout_ms = Some(number(50..=60_000)?),
        "ending" => {
            let ending = Ending::ALL.into_iter().find(|ending| ending.name() == value);
            plan.ending = ending.ok_or("unknown ending")?;
        }
        _ => return Err("unknown setting; a step begins with its time".to_owned()),
    }
    Ok(())
}
