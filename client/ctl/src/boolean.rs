//! Boolean flags as Go parses them: `--flag`, `--flag=true` or `--flag=false`, and never with the
//! value as the next word.

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction};

/// An extension of clap's `Arg` that enables `#[arg(long, go_bool = DEFAULT)]`. A flag needs it if
/// the flag can be true without being given: by default, or through an environment variable.
pub trait GoBool {
    /// Makes the argument a boolean flag with Go's syntax and the given default.
    #[must_use]
    fn go_bool(self, default: bool) -> Self;
}

impl GoBool for Arg {
    fn go_bool(self, default: bool) -> Arg {
        self.action(ArgAction::Set)
            .value_parser(BoolishValueParser::new())
            .value_name("BOOL")
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value(if default { "true" } else { "false" })
            .hide_default_value(!default)
            .hide_possible_values(true)
    }
}
