//! What Tenure wants to reach beside etcd, so that the table of the comparison shows what is missed.

use super::compare::{GAP, IDLE, IDLE_CPU, IDLE_MEMORY};
use super::figures::Ratio;
use super::loads::{CPU, P50, P99, THROUGHPUT};
use super::many_keys::{PEAK_MEMORY, PUTS, RANGE, RANGE_MEMORY, RANGE_TIME, RESTART, RESTART_TIME};

/// A limit of a figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Goal {
    /// At least so many times etcd's.
    AtLeast(f64),
    /// At most so many times etcd's.
    AtMost(f64),
    /// At most so much, whatever etcd needs.
    Ours(f64),
}

const GOALS: [(&str, &str, Goal); 33] = [
    (IDLE, IDLE_CPU, Goal::AtMost(0.17)),
    (IDLE, IDLE_MEMORY, Goal::AtMost(0.8)),
    ("puts, 1 client", P50, Goal::AtMost(0.4)),
    ("puts, 64 clients", THROUGHPUT, Goal::AtLeast(4.5)),
    ("puts, 64 clients", P99, Goal::AtMost(0.25)),
    ("puts, 64 clients", CPU, Goal::AtMost(0.17)),
    ("puts, 256 clients", THROUGHPUT, Goal::AtLeast(4.0)),
    ("puts, 256 clients", P99, Goal::AtMost(0.3)),
    ("puts, 256 clients", CPU, Goal::AtMost(0.2)),
    ("linearizable gets, 256 clients", THROUGHPUT, Goal::AtLeast(3.0)),
    ("linearizable gets, 256 clients", P99, Goal::AtMost(0.25)),
    ("linearizable gets, 256 clients", CPU, Goal::AtMost(0.22)),
    ("serializable gets, 64 clients", THROUGHPUT, Goal::AtLeast(3.5)),
    ("serializable gets, 64 clients", P99, Goal::AtMost(0.2)),
    ("serializable gets, 64 clients", CPU, Goal::AtMost(0.2)),
    ("80 gets to 20 puts, 256 clients", THROUGHPUT, Goal::AtLeast(3.5)),
    ("80 gets to 20 puts, 256 clients", P99, Goal::AtMost(0.25)),
    ("80 gets to 20 puts, 256 clients", CPU, Goal::AtMost(0.22)),
    ("transactions, 64 clients", THROUGHPUT, Goal::AtLeast(4.0)),
    ("transactions, 64 clients", P99, Goal::AtMost(0.3)),
    ("transactions, 64 clients", CPU, Goal::AtMost(0.2)),
    ("1,000 watches of one key", THROUGHPUT, Goal::AtLeast(1.5)),
    ("100 watches, 1,000 puts a second", P99, Goal::AtMost(0.5)),
    ("keep-alives, 10,000 a second", CPU, Goal::AtMost(0.33)),
    ("one lock, 32 contenders", THROUGHPUT, Goal::AtLeast(2.0)),
    ("SIGSTOP to the leader", GAP, Goal::Ours(450.0)),
    ("SIGTERM to the leader", GAP, Goal::Ours(4.0)),
    (PUTS, THROUGHPUT, Goal::AtLeast(4.5)),
    (PUTS, CPU, Goal::AtMost(0.17)),
    (PUTS, PEAK_MEMORY, Goal::AtMost(0.7)),
    (RANGE, RANGE_TIME, Goal::AtMost(0.4)),
    (RANGE, RANGE_MEMORY, Goal::AtMost(0.1)),
    (RESTART, RESTART_TIME, Goal::AtMost(0.2)),
];

/// The goal of a figure, if it has one.
pub(crate) fn of(work: &str, figure: &str) -> Option<Goal> {
    GOALS
        .iter()
        .find(|(its_work, its_figure, _)| (*its_work, *its_figure) == (work, figure))
        .map(|goal| goal.2)
}

impl Goal {
    /// The limit, and whether it is kept.
    pub(crate) fn text(self, ours: f64, ratio: Option<Ratio>) -> String {
        let (limit, is_met) = match (self, ratio) {
            (Goal::Ours(limit), _) => (format!("{limit} here"), ours <= limit),
            (Goal::AtLeast(limit) | Goal::AtMost(limit), None) => return limit.to_string(),
            (Goal::AtLeast(limit), Some(ratio)) => (limit.to_string(), ratio.median >= limit),
            (Goal::AtMost(limit), Some(ratio)) => (limit.to_string(), ratio.median <= limit),
        };
        format!("{limit}, {}", if is_met { "met" } else { "**missed**" })
    }
}

#[cfg(test)]
mod tests {
    use super::super::gap::Blow;
    use super::super::loads::LOADS;
    use super::*;

    #[test]
    fn each_goal_is_of_something_that_is_measured() {
        let others = [IDLE, PUTS, RANGE, RESTART].into_iter().chain(Blow::ALL.map(Blow::name));
        let works: Vec<&str> = LOADS.iter().map(|(name, _)| *name).chain(others).collect();
        for (work, _, _) in GOALS {
            assert!(works.contains(&work), "{work}");
        }
    }

    #[test]
    fn a_goal_is_met_on_its_side() {
        let ratio = |median| Some(Ratio { median, spread: (median, median) });
        assert_eq!(Goal::AtLeast(2.0).text(0.0, ratio(2.5)), "2, met");
        assert_eq!(Goal::AtLeast(2.0).text(0.0, ratio(1.5)), "2, **missed**");
        assert_eq!(Goal::AtMost(0.5).text(0.0, ratio(0.4)), "0.5, met");
        assert_eq!(Goal::AtMost(0.5).text(0.0, None), "0.5");
        assert_eq!(Goal::Ours(4.0).text(3.0, ratio(9.0)), "4 here, met");
        assert_eq!(Goal::Ours(4.0).text(5.0, None), "4 here, **missed**");
    }
}
