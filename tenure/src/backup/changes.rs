//! `tenure backup log`: prints one line for each change of a key while the backup is replayed.

use std::fmt::Write;

use tenure_backup::{Observer, Timestamp};
use tenure_kv::Kv;
use tenure_raft::{Entry, Payload};
use tenure_store::{Caller, CallerCommand, Command, EventKind, LeaseCommand};

use crate::stdout;

/// Maximum changes printed for one revision. Further changes are only counted.
const MAX_LINES: usize = 10;

/// An observer for the replay of a backup. It prints the changes to keys with a given prefix, from
/// a given time on.
pub(super) struct ChangeLog<'a> {
    prefix: &'a [u8],
    from: Timestamp,
    /// The store's revision before the next entry is applied.
    revision: i64,
    text: String,
}

impl ChangeLog<'_> {
    pub(super) fn new(prefix: &[u8], from: Timestamp) -> ChangeLog<'_> {
        ChangeLog { prefix, from, revision: 0, text: String::new() }
    }

    fn flush(&mut self) {
        // A write fails when the reader has closed the pipe, as `| head` does.
        let _ = stdout::write(std::mem::take(&mut self.text));
    }
}

impl Observer<Kv> for ChangeLog<'_> {
    fn on_loaded(&mut self, machine: &Kv) {
        self.revision = machine.store().revision();
    }

    fn on_progress(&mut self, _: usize, _: usize) {
        self.flush();
    }

    fn on_applied(&mut self, entry: &Entry, time: Timestamp, machine: &Kv) {
        let before = std::mem::replace(&mut self.revision, machine.store().revision());
        if before == self.revision || time < self.from {
            return;
        }
        let state = machine.store().snapshot();
        let mut events = state
            .changes(before + 1)
            .into_iter()
            .flatten()
            .filter(|event| event.kv.key.starts_with(self.prefix))
            .peekable();
        let Some(author) = events.peek().map(|_| author(entry)) else { return };
        for event in events.by_ref().take(MAX_LINES) {
            let kind = if event.kind == EventKind::Put { "put   " } else { "delete" };
            let pair = event.kv;
            let _ = writeln!(
                self.text,
                "{time}  revision {}  {author}  {kind}  {}",
                pair.mod_revision,
                pair.key.escape_ascii()
            );
        }
        if let more @ 1.. = events.count() {
            let _ = writeln!(
                self.text,
                "{time}  revision {}  {author}  and {more} more keys",
                self.revision
            );
        }
    }
}

impl Drop for ChangeLog<'_> {
    fn drop(&mut self) {
        self.flush();
    }
}

/// Describes the author of an entry: its user, or the expiry of a lease. The log does not record
/// client addresses.
fn author(entry: &Entry) -> String {
    let Payload::Command(bytes) = &entry.payload else { return "-".to_owned() };
    match tenure_replica::command_bytes(bytes).and_then(|bytes| Command::decode(&bytes).ok()) {
        Some(command)
            if matches!(command.without_caller(), Command::Leases(LeaseCommand::Expire { .. })) =>
        {
            "(lease expired)".to_owned()
        }
        Some(Command::AsUser(CallerCommand {
            caller: Caller::User { name, .. } | Caller::Etcd { name, .. },
            ..
        })) => {
            format!("user {}", name.escape_debug())
        }
        _ => "(no user)".to_owned(),
    }
}
