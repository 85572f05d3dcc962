//! Parses the arguments that many verbs share: members, numbers and times.

/// The maximum length of a name that a script gives to a written value, and of a znode's name and
/// data.
pub(super) const MAX_NAME: usize = 12;

/// Parses a time in milliseconds with up to three decimals, and returns it in microseconds.
pub(super) fn parse_ms(word: &str) -> Option<u64> {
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
pub(super) struct Words<'a> {
    pub(super) words: &'a [&'a str],
    pub(super) machines: usize,
}

impl Words<'_> {
    /// Parses arguments that consist of exactly one member name, such as `n1`, and returns the
    /// index of that member's machine.
    pub(super) fn only(&self) -> Result<usize, String> {
        self.expect(1).and_then(|()| self.machine(0))
    }

    pub(super) fn expect(&self, count: usize) -> Result<(), String> {
        let words = if count == 1 { "one word" } else { &format!("{count} words") };
        if self.words.len() == count {
            Ok(())
        } else {
            Err(format!("{words} must follow the verb"))
        }
    }

    pub(super) fn machine(&self, at: usize) -> Result<usize, String> {
        self.machine_of(self.words.get(at).ok_or("expected a member")?)
    }

    pub(super) fn machine_of(&self, word: &str) -> Result<usize, String> {
        let number = word.strip_prefix('n').and_then(|digits| digits.parse::<usize>().ok());
        let machine = number.filter(|number| (1..=self.machines).contains(number));
        machine.map(|number| number - 1).ok_or_else(|| format!("there is no member {word}"))
    }

    /// Parses the argument at position `at` as a number from 0 to 9,999, such as a client id, a TTL
    /// or a revision.
    pub(super) fn number(&self, at: usize) -> Result<i64, String> {
        const MAX_NUMBER: i64 = 9_999;
        let number = self.words[at].parse().ok().filter(|number| (0..=MAX_NUMBER).contains(number));
        number.ok_or_else(|| format!("{} is not a number up to {MAX_NUMBER}", self.words[at]))
    }
}
