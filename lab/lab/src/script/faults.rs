//! Parses the steps that inject or repair a fault.

use tenure_disk::Crash;
use tenure_sim::{Disturbance, Intervention};

use super::words::{Words, parse_ms};

impl Words<'_> {
    /// Parses a fault or a repair, or else a request.
    pub(super) fn intervention(&self, verb: &str) -> Result<Intervention, String> {
        let disturb = |how| self.links().map(|links| Intervention::Disturb { links, how });
        Ok(match verb {
            "crash" => Intervention::Crash { machine: self.only()?, crash: Crash::Process },
            "power" => Intervention::Crash { machine: self.only()?, crash: Crash::Power },
            "start" => Intervention::Start { machine: self.only()? },
            "pause" => Intervention::Pause { machine: self.only()? },
            "resume" => Intervention::Resume { machine: self.only()? },
            "timeout" => Intervention::EndTimer { machine: self.only()? },
            "cut" => Intervention::Cut { links: self.links()? },
            "heal" if self.words.is_empty() => {
                Intervention::Heal { links: self.between(&self.all()) }
            }
            "heal" => Intervention::Heal { links: self.links()? },
            "mute" => self.cut_one_way(|machine, (from, _)| from == machine)?,
            "deafen" => self.cut_one_way(|machine, (_, to)| to == machine)?,
            "split" => {
                let side: Vec<usize> =
                    (0..self.words.len()).map(|at| self.machine(at)).collect::<Result<_, _>>()?;
                Intervention::Cut { links: self.between(&side) }
            }
            "lose" => disturb(Disturbance::Loses)?,
            "delay" => disturb(Disturbance::Delays)?,
            "double" => disturb(Disturbance::Doubles)?,
            "reorder" => disturb(Disturbance::Reorders)?,
            "drop" => self.intercept(2)?,
            "hold" => self.intercept(3)?,
            "stall" => {
                Intervention::StallDisk { lasts_us: self.lasts_us()?, machine: self.machine(0)? }
            }
            "fill" => {
                Intervention::FillDisk { lasts_us: self.lasts_us()?, machine: self.machine(0)? }
            }
            "rot" => Intervention::RotDisk { machine: self.only()? },
            "snapshot" => Intervention::Checkpoint { machine: self.only()? },
            "drift" => {
                self.expect(2)?;
                let percent @ 10..=1000 = self.number(1)? else {
                    return Err("a clock runs at 10 to 1000 %".to_owned());
                };
                Intervention::Drift { machine: self.machine(0)?, rate_ppm: percent as u64 * 10_000 }
            }
            _ => self.client_intervention(verb)?,
        })
    }

    /// Parses a directed link, the number of a message and, if `words` is 3, a delay.
    fn intercept(&self, words: usize) -> Result<Intervention, String> {
        self.expect(words)?;
        let (from, to) = self.words[0].split_once('>').ok_or("expected a link, such as n1>n2")?;
        let delay_us =
            self.words.get(2).map(|it| parse_ms(it).ok_or("expected a duration in milliseconds"));
        Ok(Intervention::Intercept {
            link: (self.machine_of(from)?, self.machine_of(to)?),
            position: (self.number(1)? as usize).checked_sub(1).ok_or("messages count from 1")?,
            delay_us: delay_us.transpose()?,
        })
    }

    /// Parses the duration in arguments such as `n1 300`, given in milliseconds, and returns it in
    /// microseconds.
    fn lasts_us(&self) -> Result<u64, String> {
        self.expect(2)?;
        Ok(parse_ms(self.words[1]).ok_or("expected a duration in milliseconds")?)
    }

    fn all(&self) -> Vec<usize> {
        (0..self.machines).collect()
    }

    /// Parses the directed links that the arguments specify: `n1` (all links of n1), `n1 n2` (both
    /// directions) or `n1>n2` (one direction).
    fn links(&self) -> Result<Vec<(usize, usize)>, String> {
        match self.words {
            [link] => match link.split_once('>') {
                Some((from, to)) => Ok(vec![(self.machine_of(from)?, self.machine_of(to)?)]),
                None => Ok(self.between(&[self.machine_of(link)?])),
            },
            [_, _] => {
                let one = self.machine(0)?;
                let other = self.machine(1)?;
                Ok(vec![(one, other), (other, one)])
            }
            _ => Err("expected a link, such as n1>n2".to_owned()),
        }
    }

    /// Returns the links between `side` and all other machines, in both directions. If `side`
    /// contains every machine, returns all links.
    fn between(&self, side: &[usize]) -> Vec<(usize, usize)> {
        let is_all = side.len() == self.machines;
        let pairs = self
            .all()
            .into_iter()
            .flat_map(|from| self.all().into_iter().map(move |to| (from, to)));
        let crosses = |(from, to): &(usize, usize)| {
            from != to && (is_all || side.contains(from) != side.contains(to))
        };
        pairs.filter(crosses).collect()
    }

    /// Parses a step that cuts one direction of a member's links: `mute` for outgoing, `deafen` for
    /// incoming. `is_wanted` receives the member's machine and a `(from, to)` link, and returns
    /// whether to cut it.
    fn cut_one_way(
        &self,
        is_wanted: impl Fn(usize, (usize, usize)) -> bool,
    ) -> Result<Intervention, String> {
        self.expect(1)?;
        let machine = self.machine(0)?;
        let links = self.between(&[machine]).into_iter().filter(|&link| is_wanted(machine, link));
        Ok(Intervention::Cut { links: links.collect() })
    }
}
