//! The results of a comparison: the measured values, by scenario, system and round.

use std::collections::BTreeMap;

/// All results of a comparison, for each measured system.
#[derive(Debug, Default)]
pub(crate) struct Figures {
    /// The names of the measured systems, such as Tenure and etcd.
    pub(crate) systems: Vec<&'static str>,
    pub(crate) rows: Vec<Row>,
}

/// The measurements of one metric in one scenario.
#[derive(Debug)]
pub(crate) struct Row {
    /// The name of the scenario, such as `SIGKILL to the leader`.
    pub(crate) scenario: String,
    /// The name and unit of the metric, such as `longest time without a write, ms`.
    pub(crate) figure: &'static str,
    /// The measured values, by system (Tenure or etcd) and then by benchmark round.
    values: Vec<BTreeMap<u32, Vec<f64>>>,
}

/// The ratio of Tenure's result to etcd's.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Ratio {
    /// The median of the ratios, which are computed separately for each benchmark round.
    pub(crate) median: f64,
    /// The smallest and the largest ratio of any round.
    pub(crate) spread: (f64, f64),
}

impl Figures {
    pub(crate) fn new(systems: Vec<&'static str>) -> Figures {
        Figures { systems, rows: Vec::new() }
    }

    /// Returns a handle that adds the results of one system (Tenure or etcd) in one benchmark
    /// round.
    pub(crate) fn recorder(&mut self, system: usize, round: u32) -> RoundRecorder<'_> {
        RoundRecorder { figures: self, system, round }
    }

    fn row(&mut self, work: &str, figure: &'static str) -> &mut Row {
        let known = self.rows.iter().position(|row| row.scenario == work && row.figure == figure);
        let position = known.unwrap_or_else(|| {
            let values = vec![BTreeMap::new(); self.systems.len()];
            self.rows.push(Row { scenario: work.to_owned(), figure, values });
            self.rows.len() - 1
        });
        &mut self.rows[position]
    }
}

/// A handle that adds the results of one system (Tenure or etcd) in one benchmark round.
pub(crate) struct RoundRecorder<'a> {
    figures: &'a mut Figures,
    system: usize,
    round: u32,
}

impl RoundRecorder<'_> {
    pub(crate) fn add(&mut self, work: &str, figure: &'static str, value: f64) {
        let values = &mut self.figures.row(work, figure).values[self.system];
        values.entry(self.round).or_default().push(value);
    }
}

impl Row {
    /// All measured values of a system, over all rounds.
    pub(crate) fn values(&self, system: usize) -> impl Iterator<Item = f64> {
        self.values[system].values().flatten().copied()
    }

    /// The median of a system's values over all rounds.
    pub(crate) fn median(&self, system: usize) -> Option<f64> {
        median(self.values(system))
    }

    /// Returns the ratio of the first system's values (Tenure's) to the second's (etcd's). The
    /// ratio is computed for each benchmark round separately, since the machine's speed may change
    /// between rounds. Returns `None` unless there are two systems, and some round gives a finite
    /// ratio.
    pub(crate) fn ratio(&self) -> Option<Ratio> {
        if self.values.len() == 2 { self.ratio_between(0, 1) } else { None }
    }

    /// Like [`Row::ratio`], for any two systems.
    pub(crate) fn ratio_between(&self, ours: usize, theirs: usize) -> Option<Ratio> {
        let theirs = &self.values[theirs];
        let ratios: Vec<f64> = self.values[ours]
            .iter()
            .filter_map(|(round, ours)| {
                let theirs = median(theirs.get(round)?.iter().copied())?;
                Some(median(ours.iter().copied())? / theirs).filter(|ratio| ratio.is_finite())
            })
            .collect();
        let least = ratios.iter().copied().min_by(f64::total_cmp)?;
        let most = ratios.iter().copied().max_by(f64::total_cmp)?;
        Some(Ratio { median: median(ratios.into_iter())?, spread: (least, most) })
    }
}

/// Returns the median, or `None` if there are no values. For an even number of values, it is the
/// mean of the two middle ones.
pub(crate) fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    let lower = values[(values.len() - 1) / 2];
    Some(f64::midpoint(lower, upper))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_odd_and_even_counts() {
        assert_eq!(median([].into_iter()), None);
        assert_eq!(median([3.0].into_iter()), Some(3.0));
        assert_eq!(median([9.0, 1.0].into_iter()), Some(5.0));
        assert_eq!(median([9.0, 1.0, 2.0].into_iter()), Some(2.0));
    }

    #[test]
    fn systems_are_compared_round_by_round() {
        let mut figures = Figures::new(vec!["a", "b"]);
        // The machine was ten times as fast in the second round.
        for (round, ours, theirs) in [(0, 20.0, 10.0), (1, 300.0, 100.0), (2, 40.0, 10.0)] {
            figures.recorder(0, round).add("puts", "throughput, /s", ours);
            figures.recorder(1, round).add("puts", "throughput, /s", theirs);
        }
        // An unfinished round has no value to compare with, and is ignored.
        figures.recorder(0, 3).add("puts", "throughput, /s", 1.0);
        let [row] = &figures.rows[..] else { panic!("{figures:?}") };
        assert_eq!(row.median(1), Some(10.0));
        assert_eq!(row.ratio(), Some(Ratio { median: 3.0, spread: (2.0, 4.0) }));
    }

    #[test]
    fn ratio_is_none_without_a_nonzero_baseline() {
        let mut figures = Figures::new(vec!["a", "b"]);
        figures.recorder(0, 0).add("puts", "errors", 0.0);
        assert_eq!(figures.rows[0].ratio(), None);
        figures.recorder(1, 0).add("puts", "errors", 0.0);
        assert_eq!(figures.rows[0].ratio(), None);
    }
}
