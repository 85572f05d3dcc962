//! The clients' figures of a run, and the rule by which two sets of runs are compared.
//!
//! Single runs are erratic where a fault is near a timeout. So one side loses only if, by some
//! measure, its best run is worse than the other side's worst. Among hundreds of cells, that still
//! happens by chance, so a loss of the defaults must also show in the means of further runs.

use std::fmt;
use std::time::Duration;

/// The names of the groups of clients, by their number of endpoints.
const GROUPS: [&str; 2] = ["all", "one"];

/// A figure in which more is worse, with the difference that is tolerated.
struct Measure {
    name: &'static str,
    harm: fn(&GroupFigures) -> usize,
    tolerance: usize,
}

const MEASURES: [Measure; 7] = [
    Measure { name: "writes", harm: |it| 100 - it.writes_percent, tolerance: 10 },
    Measure { name: "reads", harm: |it| 100 - it.reads_percent, tolerance: 10 },
    Measure { name: "gap", harm: |it| it.longest_gap.as_millis() as usize, tolerance: 3000 },
    Measure { name: "sessions", harm: |it| it.lost_sessions, tolerance: 0 },
    Measure { name: "watches", harm: |it| it.ended_watches, tolerance: 0 },
    Measure { name: "waits", harm: |it| it.ended_waits, tolerance: 0 },
    // The Go client looks for expired sessions only once a second.
    Measure { name: "overlap", harm: |it| it.overlap.as_millis() as usize, tolerance: 1000 },
];

/// The figures of one group of clients in a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct GroupFigures {
    /// The share of the puts that have succeeded in time.
    pub writes_percent: usize,
    /// The share of the linearizable reads that have succeeded in time.
    pub reads_percent: usize,
    /// The longest time in which one client has had no successful put, or no successful read.
    pub longest_gap: Duration,
    /// The number of sessions that their clients have given up.
    pub lost_sessions: usize,
    /// The number of idle watches that have not delivered the final event.
    pub ended_watches: usize,
    /// The number of waits for a lock that have not got it.
    pub ended_waits: usize,
    /// The longest time for which a waiter and the previous holder have both held a lock.
    pub overlap: Duration,
}

/// The result of one run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Figures {
    /// The figures of the clients that have all endpoints, and of those that have one.
    pub groups: [GroupFigures; 2],
    /// The last term that a client has seen. It helps to explain a result, and is not judged.
    pub term: u64,
}

/// The comparison of the defaults with the control.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The defaults win by some measure, and lose by none.
    Better,
    /// All differences are within their tolerances.
    Level,
    /// The defaults lose by some measure.
    Worse,
}

/// The runs of one cell.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Comparison {
    /// The runs with the default flags.
    pub defaults: Vec<Figures>,
    /// The runs without adaptive mechanisms, with the same seeds.
    pub control: Vec<Figures>,
    /// The further runs that check a loss, as pairs of the defaults and the control.
    pub confirmations: Vec<[Figures; 2]>,
}

impl Comparison {
    /// The verdict on all runs so far. Further runs cannot change [`Verdict::Level`].
    pub fn verdict(&self) -> Verdict {
        if !self.confirmed_losses().is_empty() {
            Verdict::Worse
        } else if !losses(&self.control, &self.defaults, &[]).is_empty() {
            Verdict::Better
        } else {
            Verdict::Level
        }
    }

    fn confirmed_losses(&self) -> Vec<String> {
        losses(&self.defaults, &self.control, &self.confirmations)
    }
}

/// Returns the names of the measures by which the best of `runs` is worse than the worst of
/// `others`. If there are `confirmations`, their means must differ by half the tolerance too.
fn losses(runs: &[Figures], others: &[Figures], confirmations: &[[Figures; 2]]) -> Vec<String> {
    let mut losses = Vec::new();
    for (group, group_name) in GROUPS.iter().enumerate() {
        for Measure { name, harm, tolerance } in MEASURES {
            let harm = |run: &Figures| harm(&run.groups[group]);
            let extremes = runs.iter().map(harm).min().zip(others.iter().map(harm).max());
            let total = |side: usize| confirmations.iter().map(|it| harm(&it[side])).sum::<usize>();
            let is_confirmed = confirmations.is_empty()
                || total(0) > total(1) + confirmations.len() * tolerance / 2;
            if is_confirmed && extremes.is_some_and(|(best, worst)| best > worst + tolerance) {
                losses.push(format!("{group_name}.{name}"));
            }
        }
    }
    losses
}

/// Shows the verdict, the measures that decide it, and the first run of each side.
impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Comparison { defaults, control, .. } = self;
        match self.verdict() {
            Verdict::Worse => write!(f, "WORSE in {}", self.confirmed_losses().join(","))?,
            Verdict::Better => write!(f, "better in {}", losses(control, defaults, &[]).join(","))?,
            Verdict::Level => write!(f, "level")?,
        }
        match defaults.first().zip(control.first()) {
            Some((defaults, control)) => write!(f, " | defaults: {defaults} | control: {control}"),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, group) in GROUPS.iter().zip(&self.groups) {
            write!(f, "{name} [{group}] ")?;
        }
        write!(f, "term {}", self.term)
    }
}

impl fmt::Display for GroupFigures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "w {}% r {}% ", self.writes_percent, self.reads_percent)?;
        write!(f, "gap {:.1}s", self.longest_gap.as_secs_f64())?;
        let lost = [
            ("sessions", self.lost_sessions),
            ("watches", self.ended_watches),
            ("waits", self.ended_waits),
        ];
        for (name, count) in lost.into_iter().filter(|&(_, count)| count > 0) {
            write!(f, " {name} -{count}")?;
        }
        if !self.overlap.is_zero() {
            write!(f, " overlap {:.1}s", self.overlap.as_secs_f64())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERFECT: GroupFigures = GroupFigures {
        writes_percent: 100,
        reads_percent: 100,
        longest_gap: Duration::ZERO,
        lost_sessions: 0,
        ended_watches: 0,
        ended_waits: 0,
        overlap: Duration::ZERO,
    };

    fn verdict(defaults: &[GroupFigures], control: &[GroupFigures]) -> Verdict {
        let runs = |groups: &[GroupFigures]| {
            groups.iter().map(|&group| Figures { groups: [PERFECT, group], term: 1 }).collect()
        };
        Comparison { defaults: runs(defaults), control: runs(control), confirmations: Vec::new() }
            .verdict()
    }

    fn writes(writes_percent: usize) -> GroupFigures {
        GroupFigures { writes_percent, ..PERFECT }
    }

    #[test]
    fn a_difference_counts_only_beyond_its_tolerance() {
        let gap = |ms| GroupFigures { longest_gap: Duration::from_millis(ms), ..PERFECT };
        for tolerated in [writes(90), gap(3000)] {
            assert_eq!(verdict(&[tolerated], &[PERFECT]), Verdict::Level);
        }
        for harmed in [
            writes(89),
            gap(3001),
            GroupFigures { reads_percent: 89, ..PERFECT },
            GroupFigures { lost_sessions: 1, ..PERFECT },
            GroupFigures { ended_watches: 1, ..PERFECT },
            GroupFigures { ended_waits: 1, ..PERFECT },
            GroupFigures { overlap: Duration::from_secs(2), ..PERFECT },
        ] {
            assert_eq!(verdict(&[harmed], &[PERFECT]), Verdict::Worse);
            assert_eq!(verdict(&[PERFECT], &[harmed]), Verdict::Better);
        }
    }

    #[test]
    fn the_best_run_is_compared_with_the_other_sides_worst() {
        assert_eq!(verdict(&[writes(10), writes(70)], &[PERFECT, writes(80)]), Verdict::Level);
        assert_eq!(verdict(&[writes(10), writes(69)], &[PERFECT, writes(80)]), Verdict::Worse);
    }

    #[test]
    fn further_runs_confirm_a_loss_by_half_the_tolerance() {
        let run = |percent| Figures { groups: [PERFECT, writes(percent)], term: 1 };
        for (percent, expected) in [(90, Verdict::Level), (89, Verdict::Worse)] {
            let comparison = Comparison {
                defaults: vec![run(50)],
                control: vec![run(100)],
                confirmations: vec![[run(100), run(100)], [run(percent), run(100)]],
            };
            assert_eq!(comparison.verdict(), expected);
        }
    }

    #[test]
    fn a_gain_does_not_make_up_for_a_loss() {
        let lost_watch = GroupFigures { ended_watches: 1, ..PERFECT };
        assert_eq!(verdict(&[lost_watch], &[writes(0)]), Verdict::Worse);
    }
}
