//! Rewrites what etcdctl's parser (pflag) accepts into what clap accepts: options before the
//! command (`--endpoints x get k`), values that look like options (`--limit -1`), and flags with an
//! explicit value (`--prefix=true`), of which the last one counts.

use std::ffi::{OsStr, OsString};
use std::vec;

use clap::{Arg, ArgAction, Args, Command};

use super::options::Options;

/// Rewrites a command line into the order and form that clap accepts. The first of `arguments` is
/// the program's name.
pub fn rewrite(
    definition: &Command,
    arguments: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let words: Vec<OsString> = arguments.into_iter().collect();
    let mut words = words.into_iter();
    let mut rewritten: Vec<OsString> = words.next().into_iter().collect();
    let mut early = Vec::new();
    let leaf = walk_to_command(definition, &mut words, &mut rewritten, &mut early);
    rewritten.extend(plain_options(leaf, early.into_iter().chain(words)));
    rewritten
}

/// Rewrites the words that follow a command's name into the form that clap accepts.
pub(crate) fn plain_options(
    command: &Command,
    words: impl IntoIterator<Item = OsString>,
) -> Vec<OsString> {
    let mut words = words.into_iter();
    let mut plain = Vec::new();
    while let Some(word) = words.next() {
        if word == "--" {
            plain.push(word);
            plain.extend(words.by_ref());
            continue;
        }
        match option(command, &word) {
            Some(known) if takes_next_word(known, &word) => {
                plain.push(with_value(word, words.next()));
            }
            Some(flag) if matches!(flag.get_action(), ArgAction::SetTrue) => {
                push_flag(&mut plain, command, flag, word);
            }
            Some(_) | None => plain.push(word),
        }
    }
    plain
}

/// Consumes `words` up to the innermost subcommand, such as `add` in `member add`, and returns that
/// subcommand. Appends the command names to `rewritten`, and any options found before or between
/// them to `early`.
fn walk_to_command<'a>(
    definition: &'a Command,
    words: &mut vec::IntoIter<OsString>,
    rewritten: &mut Vec<OsString>,
    early: &mut Vec<OsString>,
) -> &'a Command {
    let known = Options::augment_args(Command::new("options"));
    let mut command = definition;
    while command.has_subcommands() {
        let Some(word) = words.next() else {
            // There is no command: clap shows the help, or the unknown word.
            early.retain(|word| is_option(word) && option(&known, word).is_none());
            break;
        };
        if is_option(&word) && option(command, &word).is_none() {
            let is_value =
                |next: &OsString| !is_option(next) && command.find_subcommand(next).is_none();
            let awaits_value = match option(&known, &word) {
                Some(known) => takes_next_word(known, &word),
                // The option may belong to a subcommand that is not known yet, so guess from the
                // next word whether it takes a value.
                None => {
                    !word.as_encoded_bytes().contains(&b'=')
                        && words.as_slice().first().is_some_and(is_value)
                }
            };
            early.push(word);
            early.extend(awaits_value.then(|| words.next()).flatten());
        } else {
            let next = command.find_subcommand(&word);
            rewritten.push(word);
            let Some(next) = next else { break };
            command = next;
        }
    }
    command
}

fn is_option(word: &OsStr) -> bool {
    word.len() > 1 && word.as_encoded_bytes().starts_with(b"-") && word != "--"
}

/// Returns the option of `command` that `word` names, if any.
fn option<'a>(command: &'a Command, word: &OsStr) -> Option<&'a Arg> {
    if !is_option(word) {
        return None;
    }
    let word = word.to_str()?;
    let found = |argument: &&Arg| match word.strip_prefix("--") {
        Some(long) => argument.get_long() == Some(long.split('=').next().unwrap_or(long)),
        None => argument.get_short().is_some_and(|short| word[1..].starts_with(short)),
    };
    command.get_arguments().find(found)
}

/// Whether the option's value is the next word: the option takes a value, and `word` has none
/// attached (as in `--limit=1` or `-wjson`).
fn takes_next_word(argument: &Arg, word: &OsStr) -> bool {
    let word = word.as_encoded_bytes();
    let attached = if word.starts_with(b"--") { word.contains(&b'=') } else { word.len() > 2 };
    argument.get_action().takes_values() && !argument.is_require_equals_set() && !attached
}

/// Joins an option and its value with `=`. pflag takes the next word as the value even if it looks
/// like an option, whereas clap does not.
fn with_value(mut option: OsString, value: Option<OsString>) -> OsString {
    if let Some(value) = value {
        option.push("=");
        option.push(value);
    }
    option
}

/// Appends a boolean flag to `plain`. `--flag=true` becomes `--flag`, `--flag=false` removes
/// earlier occurrences of the flag, and any other word is appended unchanged.
fn push_flag(plain: &mut Vec<OsString>, command: &Command, flag: &Arg, word: OsString) {
    match word.to_str().and_then(|word| word.split_once('=')) {
        Some((name, "true" | "True" | "TRUE" | "t" | "T" | "1")) => plain.push(name.into()),
        Some((_, "false" | "False" | "FALSE" | "f" | "F" | "0")) => {
            plain.retain(|earlier| {
                option(command, earlier).is_none_or(|named| named.get_id() != flag.get_id())
            });
        }
        Some(_) | None => plain.push(word),
    }
}
