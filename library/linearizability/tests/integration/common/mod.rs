//! Test helpers: histories written as ASCII drawings, and a model that maps letters to small
//! numbers.
//!
//! Each line is a client, and each column is a point in time. An operation extends from its `[` to
//! its `]`. An operation without a `]` is never completed, and one that ends in `x]` has certainly
//! failed.
//!
//! ```text
//! A  [wk1]      [rk1]         writes 1 to k; reads k and sees 1
//! B      [wk2                 writes 2 to k, without a response
//! C    [ck12]  [ck12!]        compare-and-set of k from 1 to 2: succeeds; fails as k is not 1
//! D  [+k1 x]   [ak1j0]        adds 1 to k, and fails; reads all keys: k is 1 and j is 0
//! ```

pub(crate) mod generate;

use std::collections::BTreeMap;

use tenure_linearizability::{History, Model, OpId, Verdict, check};

/// The test model: a map from letters to numbers, all initially 0.
pub(crate) struct Numbers {
    /// Whether keys are checked separately.
    pub(crate) partitioned: bool,
}

pub(crate) const NUMBERS: Numbers = Numbers { partitioned: true };

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Input {
    Write(char, u32),
    Read(char),
    CompareAndSet(char, u32, u32),
    Add(char, u32),
    ReadAll,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Output {
    Done,
    Seen(u32),
    /// The comparison of a compare-and-set failed.
    Differs,
    SeenAll(BTreeMap<char, u32>),
}

impl Model for Numbers {
    type State = BTreeMap<char, u32>;
    type Input = Input;
    type Output = Output;
    type Key = char;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(
        &self,
        state: &Self::State,
        input: &Input,
        output: Option<&Output>,
    ) -> Option<Self::State> {
        let (response, next) = apply(state, input);
        output.is_none_or(|output| *output == response).then_some(next)
    }

    fn is_read_only(&self, input: &Input, output: Option<&Output>) -> bool {
        match input {
            Input::Read(_) | Input::ReadAll => true,
            Input::CompareAndSet(..) => output == Some(&Output::Differs),
            Input::Write(..) | Input::Add(..) => false,
        }
    }

    fn partition(&self, input: &Input) -> Option<char> {
        match input {
            Input::Write(key, _)
            | Input::Read(key)
            | Input::CompareAndSet(key, ..)
            | Input::Add(key, _) => self.partitioned.then_some(*key),
            Input::ReadAll => None,
        }
    }
}

/// Applies `input` to `state`, and returns the output and the next state.
fn apply(state: &BTreeMap<char, u32>, input: &Input) -> (Output, BTreeMap<char, u32>) {
    let value = |key: &char| state.get(key).copied().unwrap_or(0);
    let with = |key: &char, value: u32| {
        let mut state = state.clone();
        if value == 0 {
            state.remove(key)
        } else {
            state.insert(*key, value)
        };
        state
    };
    match input {
        Input::Write(key, new) => (Output::Done, with(key, *new)),
        Input::Read(key) => (Output::Seen(value(key)), state.clone()),
        Input::CompareAndSet(key, old, new) if value(key) == *old => {
            (Output::Done, with(key, *new))
        }
        Input::CompareAndSet(..) => (Output::Differs, state.clone()),
        Input::Add(key, more) => (Output::Done, with(key, value(key) + more)),
        Input::ReadAll => (Output::SeenAll(state.clone()), state.clone()),
    }
}

pub(crate) type Numbered = History<Input, Output>;

/// Parses `drawing`, an ASCII diagram with one line per client and time running to the right.
/// Returns the history, and the text and id of each operation, in the order of the lines.
pub(crate) fn draw(drawing: &str) -> (Numbered, Vec<(String, OpId)>) {
    let mut history = History::new();
    let mut words = Vec::new();
    let lines = drawing.lines().filter(|line| !line.trim().is_empty());
    for (client, line) in lines.enumerate() {
        let columns: Vec<char> = line.chars().collect();
        let calls = (0..columns.len()).filter(|&at| columns[at] == '[');
        for call in calls {
            let text: String =
                columns[call + 1..].iter().take_while(|&&c| c != ']' && c != '[').collect();
            let end = call + 1 + text.chars().count();
            let (input, output) = parse(text.trim().trim_end_matches('x').trim());
            let id = history.invoke(client as u64, input, call as u64);
            let is_completed = columns.get(end) == Some(&']');
            words.push((text.trim().to_owned(), id));
            match (is_completed, text.trim().ends_with('x')) {
                (true, true) => history.withdraw(id),
                (true, false) => history.complete(id, output, end as u64),
                (false, _) => {}
            }
        }
    }
    (history, words)
}

fn parse(text: &str) -> (Input, Output) {
    let letters: Vec<char> = text.chars().collect();
    let digit = |at: usize| {
        letters[at].to_digit(10).unwrap_or_else(|| panic!("{text} has a digit at {at}"))
    };
    match letters[0] {
        'w' => (Input::Write(letters[1], digit(2)), Output::Done),
        'r' => (Input::Read(letters[1]), Output::Seen(letters.get(2).map_or(0, |_| digit(2)))),
        'c' => {
            let output = if letters.get(4) == Some(&'!') { Output::Differs } else { Output::Done };
            (Input::CompareAndSet(letters[1], digit(2), digit(3)), output)
        }
        '+' => (Input::Add(letters[1], digit(2)), Output::Done),
        'a' => {
            let pairs =
                letters[1..].chunks(2).enumerate().map(|(at, pair)| (pair[0], digit(2 + 2 * at)));
            (Input::ReadAll, Output::SeenAll(pairs.filter(|&(_, value)| value != 0).collect()))
        }
        other => panic!("{other} is no operation"),
    }
}

/// A limit on the checker's search steps that is enough for every history in these tests, except
/// those that test the limit itself.
pub(crate) const STEPS: u64 = 1_000_000;

/// Checks `history` and returns the verdict. If it is linearizable, also verifies the returned
/// orders with `prove`.
pub(crate) fn verdict_of(model: &Numbers, history: &Numbered) -> Verdict {
    let verdict = check(model, history, STEPS);
    if let Verdict::Linearizable { orders } = &verdict {
        prove(model, history, orders);
    }
    verdict
}

/// Asserts that `orders` is a valid linearization: every completed operation occurs exactly once,
/// the model allows each order, and each order respects real time.
pub(crate) fn prove(model: &Numbers, history: &Numbered, orders: &[Vec<OpId>]) {
    let mut placed: Vec<OpId> = orders.concat();
    placed.sort();
    assert!(placed.windows(2).all(|pair| pair[0] < pair[1]), "twice in {orders:?}");
    let completed = history.operations().filter(|(_, operation)| operation.response.is_some());
    assert!(completed.map(|(id, _)| id).all(|id| placed.contains(&id)), "not all in {orders:?}");
    for order in orders {
        let mut state = model.initial();
        let mut latest_call = 0;
        for &id in order {
            let operation = history.operation(id);
            state = model.step(&state, &operation.input, operation.output()).expect("allowed");
            latest_call = latest_call.max(operation.called);
            assert!(
                operation.returned().is_none_or(|at| at >= latest_call),
                "{id} is too late in {order:?}"
            );
        }
    }
}
