//! The notation for interventions, used in scenes and in URLs. A step consists of a time in
//! milliseconds, a verb and its arguments.
//!
//! ```text
//! 400 crash n1           n1's process crashes
//! 400 power n1           n1's machine loses power, and with it all unsynced data
//! 900 start n1           n1 restarts
//! 400 pause n1           n1 is paused until `resume n1`
//! 300 timeout n3         n3's election timer expires
//!
//! 500 cut n1 n2          cuts the link between n1 and n2 in both directions
//! 500 cut n1>n2          drops only the messages from n1 to n2
//! 500 cut n1             cuts all links of n1
//! 500 mute n1            drops all messages from n1; `deafen n1` drops all messages to n1
//! 500 split n1 n2        partitions the listed members from all others
//! 500 lose n1 n2         the link, given as for `cut`, loses half of its messages;
//!                        likewise `delay`, `double` and `reorder`
//! 500 drop n1>n2 1       drops the oldest message in flight from n1 to n2; 2 is the next one
//! 500 hold n1>n2 1 200   delays that message by 200 ms
//! 900 heal               heals all links, or only those given as for `cut`
//!
//! 700 stall n1 300       n1's disk stalls for 300 ms; with `fill n1 300` it is full for 300 ms
//! 700 rot n1             n1 loses power, and a bit or a file on its disk is corrupted (only if
//!                        the cluster can survive the loss of n1)
//! 700 drift n1 150       n1's clock runs at 150 % of the correct rate
//! 700 snapshot n1        n1 takes a snapshot and compacts its log
//!
//! 600 put n1 a           a client writes the key a at n1; likewise `delete n1 a`
//! 600 put n1 a red       the same, and the value is displayed as "red"
//! 600 get n1 a           a linearizable read of a; `peek n1 a` reads n1's local state
//! 600 all n1             reads all keys
//! 600 both n1 a b        writes two keys in one transaction
//! 600 swap n1 a ver=0    writes a only if its version is 0 (it does not exist); conditions can
//!                        also use `mod`, `create`, `val`, `<`, `>` and `!=`, and a name for
//!                        the value may follow
//! 600 raise n1 a 2       increments the counter a to 3 if it is 2
//! 600 send n1 7 a        client 7, which has a session for retries, writes a at n1
//! 700 again n2 7         client 7 retries that write at n2
//! 700 compact n1 3       compacts the key history before revision 3
//!
//! 500 lease n1 7 2       client 7 requests a lease of 2 s; also `renew n1 7` and `revoke n1 7`
//! 600 claim n1 7         client 7 claims the lock; `look n1 7` checks whether it is the holder
//! 700 use n1 7 2         client 7 writes the key that the lock protects, with fencing token 2
//! 800 release n1 7 2     client 7 releases the lock, with fencing token 2
//!
//! 200 zk n1 7 connect 2  ZooKeeper client 7 creates or resumes its session at n1, with a
//!                        timeout of 2 s; after `zk n1 7 freeze` it sends nothing, not even pings
//! 300 zk n1 7 create /a  the client creates a znode; also `ephemeral /a`, `set /a red`,
//!                        `delete /a`, `get /a`, `watch /a` and `sync`
//!
//! 700 transfer n1 n2     the leader n1 transfers its leadership to n2
//! 800 add n1 n4          requests at n1 that n4 is added; `remove n1 n3` removes n3
//! 800 learner n1 n4      adds n4 as a learner; `promote n1 n4` makes it a voter
//! 800 replica n1 n4      adds n4 as a read replica
//! 900 replace n1 n4 n3   promotes the learner n4 in place of n3, which is removed
//! ```
//!
//! Steps are separated by newlines or commas. In a scene of the paper's Raft, times are whole
//! milliseconds, and the verbs are those of the Raft tester (`docs/reference/raft-tester.md`).

use serde::Serialize;
use tenure_disk::Crash;
use tenure_raft::{Learner, NodeId};
use tenure_replica::MemberChange;
use tenure_sim::{
    Action, Disturbance, Expected, Intervention, LeaseAction, LockStep, OperationId, Side,
    ZooKeeperAction,
};
use tenure_store::Relation;

use crate::engine::Engine;

/// The maximum number of steps in a script.
const MAX_STEPS: usize = 200;
/// The maximum length of a script, in bytes.
const MAX_BYTES: usize = 10_000;
/// The maximum length of a name that a script gives to a written value, and of a znode's name and
/// data.
const MAX_NAME: usize = 12;

/// One fault or request in a script, written as a time in milliseconds, a verb and its arguments:
/// `400 crash n1`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Step {
    /// The simulated time at which the step is executed, in microseconds.
    #[serde(rename = "t")]
    pub at_us: u64,
    /// The verb and its arguments as they were written, without the time.
    pub text: String,
    #[serde(skip)]
    pub(crate) effect: Effect,
    /// If the step is a write that gives its value a display name: the machine that receives the
    /// request, and that name.
    #[serde(skip)]
    pub(crate) named: Option<(usize, String)>,
}

/// The meaning of a step for the engine of its run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// An intervention in the simulator, which is translated for the models of other protocols.
    Simulator(Intervention),
    /// An action of the Raft tester.
    Tester(tenure_raft_tester::Action),
}

impl Step {
    /// Returns the intervention, unless the step is for the Raft tester.
    pub(crate) fn intervention(&self) -> Option<&Intervention> {
        match &self.effect {
            Effect::Simulator(intervention) => Some(intervention),
            Effect::Tester(_) => None,
        }
    }
}

/// An error from parsing a script of timed faults and requests.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ScriptError {
    /// A step is invalid.
    #[error("“{step}”: {why}")]
    Step {
        /// The text of the invalid step.
        step: String,
        /// The reason why the step is invalid.
        why: String,
    },
    /// The script has too many steps or too many bytes.
    #[error("more than {MAX_STEPS} interventions")]
    TooLong,
}

/// Parses a script for a cluster of `machines` machines. Fails if the script is too long, or if a
/// step is malformed or not earlier than `length_us`.
pub(crate) fn parse(
    text: &str,
    engine: Engine,
    machines: usize,
    length_us: u64,
) -> Result<Vec<Step>, ScriptError> {
    let lines = text.split(['\n', ',']).map(str::trim).filter(|line| !line.is_empty());
    if text.len() > MAX_BYTES || lines.clone().count() > MAX_STEPS {
        return Err(ScriptError::TooLong);
    }
    let step = |line: &str| {
        parse_step(line, engine, machines, length_us)
            .map_err(|why| ScriptError::Step { step: line.to_owned(), why })
    };
    lines.map(step).collect()
}

fn parse_step(line: &str, engine: Engine, machines: usize, length_us: u64) -> Result<Step, String> {
    let mut words = line.split_whitespace();
    let at_us = words.next().and_then(parse_ms).ok_or("it begins with a time in milliseconds")?;
    if at_us >= length_us {
        return Err("that is after the end".to_owned());
    }
    let verb = words.next().ok_or("what is to be done?")?;
    let words: Vec<&str> = words.collect();
    let text = [verb, &words.join(" ")].join(" ").trim_end().to_owned();
    if engine == Engine::Paper {
        if at_us % 1_000 != 0 {
            return Err("the paper's Raft runs in whole milliseconds".to_owned());
        }
        let effect = Effect::Tester(tenure_raft_tester::Action::parse(&text, machines)?);
        return Ok(Step { at_us, text, effect, named: None });
    }
    let (words, name) = split_name(verb, &words)?;
    let words = Words { words, machines };
    let effect = Effect::Simulator(words.intervention(verb)?);
    let named = name.map(|name| words.machine(0).map(|machine| (machine, name))).transpose()?;
    Ok(Step { at_us, text, effect, named })
}

/// Splits the arguments of a `put` or `swap` step into the regular ones and an optional last word,
/// which is a display name for the written value.
fn split_name<'a>(
    verb: &str,
    words: &'a [&'a str],
) -> Result<(&'a [&'a str], Option<String>), String> {
    let usual = match verb {
        "put" => 2,
        "swap" => 3,
        _ => return Ok((words, None)),
    };
    let [needed @ .., name] = words else { return Ok((words, None)) };
    if needed.len() != usual {
        return Ok((words, None));
    }
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if name.len() > MAX_NAME || !name.chars().all(is_allowed) {
        return Err(format!("values have up to {MAX_NAME} letters and digits"));
    }
    Ok((needed, Some((*name).to_owned())))
}

/// Parses a time in milliseconds with up to three decimals, and returns it in microseconds.
fn parse_ms(word: &str) -> Option<u64> {
    let (whole, part) = word.split_once('.').unwrap_or((word, ""));
    let is_number = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty()
        || whole.len() > 9
        || part.len() > 3
        || !is_number(whole)
        || !is_number(part)
    {
        return None;
    }
    let thousandths: u64 = format!("{part:0<3}").parse().ok()?;
    Some(whole.parse::<u64>().ok()? * 1_000 + thousandths)
}

/// The arguments of a step (the words after its verb), with methods that parse them.
struct Words<'a> {
    words: &'a [&'a str],
    machines: usize,
}

impl Words<'_> {
    fn intervention(&self, verb: &str) -> Result<Intervention, String> {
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
            "mute" => self.ways(|machine, (from, _)| from == machine)?,
            "deafen" => self.ways(|machine, (_, to)| to == machine)?,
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

    /// Parses a step that is a request of a client or an operator, as opposed to a fault.
    fn client_intervention(&self, verb: &str) -> Result<Intervention, String> {
        Ok(match verb {
            "put" => self.request(|key| Action::Put { key })?,
            "get" => self.request(|key| Action::Get { key })?,
            "peek" => self.request(|key| Action::GetStale { key })?,
            "delete" => self.request(|key| Action::Delete { key })?,
            "swap" => self.swap()?,
            "all" => Intervention::Request { machine: self.only()?, action: Action::GetAll },
            "both" => {
                self.expect(3)?;
                let action = Action::PutTwo { first: self.key(1)?, second: self.key(2)? };
                Intervention::Request { machine: self.machine(0)?, action }
            }
            "raise" => {
                self.expect(3)?;
                let side = Side::Version(self.number(2)?);
                let expected = Expected { relation: Relation::Equal, side };
                let action = Action::CompareAndSwap { key: self.key(1)?, expected };
                Intervention::Request { machine: self.machine(0)?, action }
            }
            "send" => {
                self.expect(3)?;
                let client = self.number(1)? as u16;
                let action = Action::Put { key: self.key(2)? };
                Intervention::Send { machine: self.machine(0)?, client, action }
            }
            "again" => {
                self.expect(2)?;
                Intervention::SendAgain {
                    machine: self.machine(0)?,
                    client: self.number(1)? as u16,
                }
            }
            "lease" => self.lease(3, |id, ttl_s| LeaseAction::Grant { id, ttl_s })?,
            "renew" => self.lease(2, |id, _| LeaseAction::Renew { id })?,
            "revoke" => self.lease(2, |id, _| LeaseAction::Revoke { id })?,
            "claim" => self.lease(2, |id, _| LeaseAction::Lock { id, step: LockStep::Claim })?,
            "look" => self.lease(2, |id, _| LeaseAction::Lock { id, step: LockStep::Look })?,
            "use" => self
                .lease(3, |id, token| LeaseAction::Lock { id, step: LockStep::Write { token } })?,
            "release" => self.lease(3, |id, token| LeaseAction::Lock {
                id,
                step: LockStep::Release { token },
            })?,
            "zk" => self.zookeeper()?,
            "transfer" => {
                self.expect(2)?;
                Intervention::Transfer { machine: self.machine(0)?, target: self.machine(1)? }
            }
            "compact" => {
                self.expect(2)?;
                let action = Action::Compact { revision: self.number(1)? };
                Intervention::Request { machine: self.machine(0)?, action }
            }
            "add" => self.add(Learner::Joins { votes: 1 })?,
            "learner" => self.add(Learner::Waits)?,
            "replica" => self.add(Learner::Stays)?,
            "promote" => {
                self.change(2, |id| MemberChange::Promote { id, votes: None, replaces: None })?
            }
            "replace" => {
                let replaces = Some(self.member(2)?);
                self.change(3, |id| MemberChange::Promote { id, votes: None, replaces })?
            }
            "remove" => self.change(2, |id| MemberChange::Remove { id })?,
            _ => return Err(format!("nobody knows how to {verb}")),
        })
    }

    /// Parses a directed link, the number of a message and, if `words` is 3, a delay.
    fn intercept(&self, words: usize) -> Result<Intervention, String> {
        self.expect(words)?;
        let (from, to) = self.words[0].split_once('>').ok_or("expected a link, such as n1>n2")?;
        let delay_us = self.words.get(2).map(|it| parse_ms(it).ok_or("for how many milliseconds?"));
        Ok(Intervention::Intercept {
            link: (self.machine_of(from)?, self.machine_of(to)?),
            position: (self.number(1)? as usize).checked_sub(1).ok_or("messages count from 1")?,
            delay_us: delay_us.transpose()?,
        })
    }

    fn zookeeper(&self) -> Result<Intervention, String> {
        let path = |word: &str| match word
            .strip_prefix('/')
            .filter(|name| !name.is_empty() && name.len() <= MAX_NAME)
        {
            Some(name)
                if name != "zookeeper" && name.bytes().all(|byte| byte.is_ascii_lowercase()) =>
            {
                Ok(word.to_owned())
            }
            _ => Err(format!("a path is a slash and up to {MAX_NAME} small letters")),
        };
        let action = match self.words.get(2..).unwrap_or_default() {
            ["connect", _] => ZooKeeperAction::Connect(self.number(3)?.clamp(1, 10) as u32 * 1_000),
            ["create", it] => ZooKeeperAction::Create { path: path(it)?, is_ephemeral: false },
            ["ephemeral", it] => ZooKeeperAction::Create { path: path(it)?, is_ephemeral: true },
            ["set", it, data] => {
                ZooKeeperAction::Set(path(it)?, data.chars().take(MAX_NAME).collect())
            }
            ["delete", it] => ZooKeeperAction::Delete(path(it)?),
            ["get", it] => ZooKeeperAction::Get(path(it)?),
            ["watch", it] => ZooKeeperAction::Watch(path(it)?),
            ["sync"] => ZooKeeperAction::Sync,
            ["freeze"] => ZooKeeperAction::Freeze,
            _ => {
                let why = "expected a member, a client, and connect, create, ephemeral, set, \
                           delete, get, watch, sync or freeze";
                return Err(why.to_owned());
            }
        };
        let client = u8::try_from(self.number(1)?).map_err(|_| "clients are numbered up to 255")?;
        Ok(Intervention::ZooKeeper { machine: self.machine(0)?, client, action })
    }

    /// Parses arguments that consist of exactly one member name, such as `n1`, and returns the
    /// index of that member's machine.
    fn only(&self) -> Result<usize, String> {
        self.expect(1).and_then(|()| self.machine(0))
    }

    /// Parses the duration in arguments such as `n1 300`, given in milliseconds, and returns it in
    /// microseconds.
    fn lasts_us(&self) -> Result<u64, String> {
        self.expect(2)?;
        Ok(parse_ms(self.words[1]).ok_or("for how many milliseconds?")?)
    }

    fn expect(&self, count: usize) -> Result<(), String> {
        let words = if count == 1 { "one word" } else { &format!("{count} words") };
        if self.words.len() == count {
            Ok(())
        } else {
            Err(format!("{words} must follow the verb"))
        }
    }

    fn all(&self) -> Vec<usize> {
        (0..self.machines).collect()
    }

    fn machine(&self, at: usize) -> Result<usize, String> {
        self.machine_of(self.words.get(at).ok_or("which member?")?)
    }

    fn machine_of(&self, word: &str) -> Result<usize, String> {
        let number = word.strip_prefix('n').and_then(|digits| digits.parse::<usize>().ok());
        let machine = number.filter(|number| (1..=self.machines).contains(number));
        machine.map(|number| number - 1).ok_or_else(|| format!("there is no member {word}"))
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
            _ => Err("which link?".to_owned()),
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
    fn ways(
        &self,
        is_wanted: impl Fn(usize, (usize, usize)) -> bool,
    ) -> Result<Intervention, String> {
        self.expect(1)?;
        let machine = self.machine(0)?;
        let links = self.between(&[machine]).into_iter().filter(|&link| is_wanted(machine, link));
        Ok(Intervention::Cut { links: links.collect() })
    }

    fn request(&self, action: impl Fn(u8) -> Action) -> Result<Intervention, String> {
        self.expect(2)?;
        Ok(Intervention::Request { machine: self.machine(0)?, action: action(self.key(1)?) })
    }

    fn key(&self, at: usize) -> Result<u8, String> {
        match self.words[at].as_bytes() {
            [letter @ b'a'..=b'h'] => Ok(letter - b'a'),
            _ => Err("keys are a to h".to_owned()),
        }
    }

    /// Parses a `swap` step: a write with a condition such as `ver=0`.
    fn swap(&self) -> Result<Intervention, String> {
        self.expect(3)?;
        let condition = self.words[2];
        let at =
            condition.find(['=', '<', '>', '!']).ok_or("on which condition? For example ver=0")?;
        let number = condition[at..].trim_start_matches(['=', '<', '>', '!']);
        let relation = match &condition[at..condition.len() - number.len()] {
            "=" => Relation::Equal,
            "!=" => Relation::NotEqual,
            "<" => Relation::Less,
            ">" => Relation::Greater,
            other => return Err(format!("there is no comparison {other}")),
        };
        let number: u32 = number.parse().map_err(|_| "what is compared with is a number")?;
        let side = match &condition[..at] {
            "ver" => Side::Version(number.into()),
            "mod" => Side::ModRevision(number.into()),
            "create" => Side::CreateRevision(number.into()),
            // Values are displayed from 1, but operation ids count from 0.
            "val" => Side::Writer(OperationId(number.checked_sub(1).ok_or("values count from 1")?)),
            other => return Err(format!("a key has no {other}")),
        };
        let action =
            Action::CompareAndSwap { key: self.key(1)?, expected: Expected { relation, side } };
        Ok(Intervention::Request { machine: self.machine(0)?, action })
    }

    /// Parses the argument at position `at` as a number from 0 to 9,999, such as a client id, a TTL
    /// or a revision.
    fn number(&self, at: usize) -> Result<i64, String> {
        const MAX_NUMBER: i64 = 9_999;
        let number = self.words[at].parse().ok().filter(|number| (0..=MAX_NUMBER).contains(number));
        number.ok_or_else(|| format!("{} is no number up to {MAX_NUMBER}", self.words[at]))
    }

    /// Parses a lease or lock step that must have `words` arguments. They are a member, a client id
    /// and, if `words` is 3, a TTL or a fencing token. `action` builds the request from the client
    /// id and that third argument.
    fn lease(
        &self,
        words: usize,
        action: impl Fn(i64, i64) -> LeaseAction,
    ) -> Result<Intervention, String> {
        self.expect(words)?;
        let number = |at: usize| if at < words { self.number(at) } else { Ok(1) };
        let client = number(1)?;
        let other = number(2)?;
        if client.min(other) < 1 {
            return Err("clients, seconds and tokens count from 1".to_owned());
        }
        Ok(Intervention::Lease { machine: self.machine(0)?, action: action(client, other) })
    }

    fn member(&self, at: usize) -> Result<NodeId, String> {
        Ok(NodeId::new(self.machine(at)? as u64 + 1).ok_or("members count from one")?)
    }

    fn add(&self, learner: Learner) -> Result<Intervention, String> {
        self.change(2, |id| MemberChange::Add {
            id,
            peer_urls: vec![format!("http://{id}.example:1")],
            learner,
        })
    }

    fn change(
        &self,
        words: usize,
        change: impl Fn(NodeId) -> MemberChange,
    ) -> Result<Intervention, String> {
        self.expect(words)?;
        Ok(Intervention::Change { machine: self.machine(0)?, change: change(self.member(1)?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        parse(text, Engine::Server, 3, 1_000_000).expect_err("it is wrong").to_string()
    }

    #[test]
    fn steps_have_a_time_a_verb_and_members() {
        let steps =
            parse("400 crash n1, 500.25 cut n1>n2\n 600 split n3", Engine::Server, 3, 1_000_000)
                .expect("a script");
        let times: Vec<u64> = steps.iter().map(|step| step.at_us).collect();
        assert_eq!(times, [400_000, 500_250, 600_000]);
        assert_eq!(
            steps[0].intervention(),
            Some(&Intervention::Crash { machine: 0, crash: Crash::Process })
        );
        assert_eq!(steps[1].intervention(), Some(&Intervention::Cut { links: vec![(0, 1)] }));
        assert_eq!(
            steps[2].intervention(),
            Some(&Intervention::Cut { links: vec![(0, 2), (1, 2), (2, 0), (2, 1)] })
        );
        assert_eq!(steps[1].text, "cut n1>n2");
    }

    #[test]
    fn a_value_may_have_a_name() {
        let steps = parse(
            "1 put n2 a red, 2 swap n1 b ver!=3 blue, 3 put n1 a",
            Engine::Server,
            3,
            1_000_000,
        )
        .expect("a script");
        let named = |machine: usize, name: &str| Some((machine, name.to_owned()));
        assert_eq!(steps[0].named, named(1, "red"));
        assert_eq!(steps[1].named, named(0, "blue"));
        assert_eq!(steps[2].named, None);
        let expected = Expected { relation: Relation::NotEqual, side: Side::Version(3) };
        let action = Action::CompareAndSwap { key: 1, expected };
        assert_eq!(steps[1].intervention(), Some(&Intervention::Request { machine: 0, action }));
        assert_eq!(steps[0].text, "put n2 a red");
    }

    #[test]
    fn error_for_an_invalid_step_names_the_step_and_the_reason() {
        for (text, why) in [
            ("1 crash n4", "there is no member n4"),
            ("1 crash n0", "there is no member n0"),
            ("1 crash", "one word must follow the verb"),
            ("1000 crash n1", "after the end"),
            ("-1 crash n1", "time in milliseconds"),
            ("1.2345 crash n1", "time in milliseconds"),
            ("99999999999999999999 crash n1", "time in milliseconds"),
            ("1 dance n1", "nobody knows how to dance"),
            ("1 put n1 z", "keys are a to h"),
            ("1 put n1 a <b>", "letters and digits"),
            ("1 put n9 a red", "there is no member n9"),
            ("1 put n1 a red green", "2 words must follow"),
            ("1 swap n1 a", "3 words must follow"),
            ("1 swap n1 a ver", "on which condition"),
            ("1 swap n1 a age=3", "a key has no age"),
            ("1 swap n1 a ver=<3", "no comparison =<"),
            ("1 swap n1 a val=0", "values count from 1"),
            ("1 cut n1>", "there is no member "),
            ("1 drop n1>n2 0", "messages count from 1"),
            ("1 hold n1 n2 1", "expected a link"),
            ("1 both n1 a", "3 words must follow the verb"),
            ("1 raise n1 a ten", "ten is no number"),
            ("1 send n1 70000 a", "70000 is no number"),
            ("1 drift n1 0", "10 to 1000"),
            ("1 replace n1 n2", "which member"),
            ("1 lease n1 0 2", "count from 1"),
        ] {
            let error = error(text);
            assert!(error.contains(why) && error.contains(text), "{text}: {error}");
        }
        assert_eq!(error(&"1 heal,".repeat(MAX_STEPS + 1)), ScriptError::TooLong.to_string());
    }
}
