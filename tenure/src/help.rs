//! The layout of `tenure --help`. clap has headings for options, but lists all commands under one.

use clap::Command;

/// The maximum width of the help. In a narrower terminal, the help wraps earlier.
pub(crate) const MAX_COLUMNS: usize = 100;

/// The headings of the help, each with the names of its commands.
const GROUPS: [(&str, &[&str]); 9] = [
    ("Run a cluster", &["serve", "dev"]),
    ("Read and write", &["put", "get", "del", "txn", "watch", "lease", "lock", "elect", "zk"]),
    ("Inspect a cluster", &["status", "endpoint", "hash", "console", "top", "du", "who", "audit"]),
    ("Maintain a cluster", &["member", "move-leader", "compact", "alarm", "defrag", "downgrade"]),
    ("Control access", &["auth", "user", "role", "quota", "kill"]),
    ("Back up and migrate", &["backup", "snapshot", "salvage", "migrate", "make-mirror"]),
    ("Measure", &["check", "bench"]),
    ("Learn and test Raft", &["lab", "sim"]),
    ("Other commands", &["version", "completions", "help"]),
];

/// Returns `root` with a help that lists its commands in groups.
pub(crate) fn with_groups(root: Command) -> Command {
    let groups: String =
        GROUPS.iter().map(|(heading, names)| render_group(&root, heading, names)).collect();
    root.help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}\
         See `tenure COMMAND --help` for the options of a command."
    ))
}

fn render_group(root: &Command, heading: &'static str, names: &[&str]) -> String {
    let commands = names.iter().filter_map(|name| root.find_subcommand(name)).cloned();
    let mut group = Command::new("group")
        .subcommands(commands.enumerate().map(|(order, command)| command.display_order(order)))
        .subcommand_help_heading(heading)
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .max_term_width(MAX_COLUMNS)
        .help_template("{all-args}");
    format!("{}\n", group.render_help().ansi())
}
