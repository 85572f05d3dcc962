//! The definition of a command line as JSON, so that one executable can document the commands of
//! another. A description has what the help shows, and no rules for parsing.

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Arg, ArgAction, Command, ValueHint};
use serde_json::{Value, json};

/// Describes `command`, with its visible arguments and subcommands.
pub fn to_json(command: &Command) -> String {
    describe_command(command).to_string()
}

/// Returns the subcommands of the command that [`to_json`] has described, or `None` if `json` is
/// not such a description.
///
/// The description is never freed, because clap requires static strings.
pub fn subcommands(json: impl AsRef<[u8]>) -> Option<Vec<Command>> {
    let description: Value = serde_json::from_slice(json.as_ref()).ok()?;
    let command = read_command(Box::leak(Box::new(description)))?;
    Some(command.get_subcommands().cloned().collect())
}

fn text(text: Option<impl ToString>) -> Option<String> {
    text.map(|text| text.to_string())
}

fn describe_command(command: &Command) -> Value {
    let arguments = command.get_arguments().filter(|it| !it.is_hide_set());
    let subcommands = command.get_subcommands().filter(|it| !it.is_hide_set());
    json!({
        "name": command.get_name(),
        "about": text(command.get_about()),
        "long_about": text(command.get_long_about()),
        "after_help": text(command.get_after_help()),
        "needs_subcommand": command.is_subcommand_required_set(),
        "is_either_or": command.is_args_conflicts_with_subcommands_set(),
        "arguments": arguments.map(describe_argument).collect::<Value>(),
        "subcommands": subcommands.map(describe_command).collect::<Value>(),
    })
}

fn describe_argument(argument: &Arg) -> Value {
    let names = argument.get_value_names().unwrap_or_default().iter();
    let defaults = argument.get_default_values().iter();
    let choices = argument.get_possible_values();
    let choices = choices.iter().filter(|it| !it.is_hide_set());
    json!({
        "id": argument.get_id().as_str(),
        "long": argument.get_long(),
        "short": argument.get_short(),
        "help": text(argument.get_help()),
        "long_help": text(argument.get_long_help()),
        "heading": argument.get_help_heading(),
        "is_required": argument.is_required_set(),
        "is_last": argument.is_last_set(),
        "is_list": matches!(argument.get_action(), ArgAction::Append),
        "hint": format!("{:?}", argument.get_value_hint()),
        "takes_value": argument.get_action().takes_values(),
        "value_names": names.map(clap::builder::Str::as_str).collect::<Value>(),
        "defaults": defaults.map(|it| it.to_str()).collect::<Value>(),
        "choices": choices.map(|it| json!([it.get_name(), text(it.get_help())])).collect::<Value>(),
    })
}

/// Converts an optional text to the form that clap's setters accept.
fn optional<T: From<&'static str>>(value: &'static Value) -> clap::builder::Resettable<T> {
    value.as_str().map(T::from).into()
}

fn read_list<T>(list: &'static Value, read: fn(&'static Value) -> Option<T>) -> Option<Vec<T>> {
    list.as_array()?.iter().map(read).collect()
}

fn read_command(description: &'static Value) -> Option<Command> {
    let command = Command::new(description["name"].as_str()?)
        .about(optional(&description["about"]))
        .long_about(optional(&description["long_about"]))
        .after_help(optional(&description["after_help"]))
        .subcommand_required(description["needs_subcommand"].as_bool()?)
        .args_conflicts_with_subcommands(description["is_either_or"].as_bool()?)
        .args(read_list(&description["arguments"], read_argument)?)
        .subcommands(read_list(&description["subcommands"], read_command)?);
    Some(command)
}

fn read_argument(description: &'static Value) -> Option<Arg> {
    let argument = Arg::new(description["id"].as_str()?)
        .long(optional(&description["long"]))
        .short(description["short"].as_str().and_then(|short| short.chars().next()))
        .help(optional(&description["help"]))
        .long_help(optional(&description["long_help"]))
        .help_heading(optional(&description["heading"]))
        .required(description["is_required"].as_bool()?)
        .last(description["is_last"].as_bool()?);
    if !description["takes_value"].as_bool()? {
        return Some(argument.action(ArgAction::SetTrue));
    }
    let is_list = description["is_list"].as_bool()?;
    let argument = argument
        .action(if is_list { ArgAction::Append } else { ArgAction::Set })
        .value_hint(description["hint"].as_str()?.parse().unwrap_or(ValueHint::Unknown))
        .value_names(read_list(&description["value_names"], Value::as_str)?)
        .default_values(read_list(&description["defaults"], Value::as_str)?);
    let choices = read_list(&description["choices"], |choice| {
        Some(PossibleValue::new(choice[0].as_str()?).help(optional(&choice[1])))
    })?;
    if choices.is_empty() {
        return Some(argument);
    }
    Some(argument.value_parser(PossibleValuesParser::new(choices)))
}
