//! `tenure backup log`: prints one line for each change of a key or a znode while the backup is
//! replayed.

use std::fmt::Write;
use std::io;

use tenure_backup::{Observer, Timestamp};
use tenure_kv::Kv;
use tenure_raft::{Entry, Payload};
use tenure_store::{Caller, CallerCommand, Command, EventKind, LeaseCommand, Store};
use tenure_usage::shell_word;

use super::znode_changes;
use crate::stdout;

/// Maximum changes printed for one revision or zxid. Further changes are only counted.
const MAX_LINES: usize = 10;

/// An observer for the replay of a backup. It prints the changes to keys and znodes with a given
/// prefix, from a given time on.
pub(super) struct ChangeLog<'a> {
    prefix: &'a [u8],
    from: Timestamp,
    /// The store's revision before the next entry is applied.
    revision: i64,
    /// A fork of the store before the next entry is applied; `None` until the first ZooKeeper
    /// session, because a fork makes the replay copy what it changes.
    before: Option<Store>,
    has_changes: bool,
    text: String,
    /// The first error of a write to standard output.
    written: io::Result<()>,
}

impl ChangeLog<'_> {
    pub(super) fn new(prefix: &[u8], from: Timestamp) -> ChangeLog<'_> {
        ChangeLog {
            prefix,
            from,
            revision: 0,
            before: None,
            has_changes: false,
            text: String::new(),
            written: Ok(()),
        }
    }

    /// Prints the remaining lines. Returns whether any change has matched the prefix and the time,
    /// or an error if a line could not be written.
    pub(super) fn finish(mut self) -> io::Result<bool> {
        self.flush();
        self.written.map(|()| self.has_changes)
    }

    fn remember(&mut self, store: &Store) {
        self.revision = store.revision();
        self.before = store.tree().is_used().then(|| store.fork());
    }

    fn add_keys(&mut self, entry: &Entry, time: Timestamp, store: &Store) {
        if store.revision() == self.revision {
            return;
        }
        let state = store.snapshot();
        let mut events = state
            .changes(self.revision + 1)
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
                shell_word(&pair.key)
            );
        }
        if let more @ 1.. = events.count() {
            let _ = writeln!(
                self.text,
                "{time}  revision {}  {author}  and {more} more keys",
                store.revision()
            );
        }
    }

    fn add_znodes(&mut self, entry: &Entry, time: Timestamp, store: &Store) {
        let before = self.before.take().filter(|it| it.tree().zxid() != store.tree().zxid());
        let Some(before) = before else { return };
        let Some(command) = command(entry) else { return };
        let mut changes = znode_changes::find(before, entry, &command);
        changes.retain(|change| change.path.starts_with(self.prefix));
        for transaction in changes.chunk_by(|one, next| one.zxid == next.zxid) {
            let first = &transaction[0];
            let index = entry.id.index.0;
            let head = format!("{time}  index {index}  zxid {:#x}  {}", first.zxid, first.author);
            for change in transaction.iter().take(MAX_LINES) {
                let path = shell_word(&change.path);
                let _ = writeln!(self.text, "{head}  {:7}  {path}", change.operation);
            }
            if let more @ 1.. = transaction.len().saturating_sub(MAX_LINES) {
                let _ = writeln!(self.text, "{head}  and {more} more znodes");
            }
        }
    }

    fn flush(&mut self) {
        let text = std::mem::take(&mut self.text);
        if self.written.is_ok() {
            self.written = stdout::write(text);
        }
    }
}

impl Observer<Kv> for ChangeLog<'_> {
    fn on_loaded(&mut self, machine: &Kv) {
        self.remember(machine.store());
    }

    fn on_progress(&mut self, _: usize, _: usize) {
        self.flush();
    }

    fn on_applied(&mut self, entry: &Entry, time: Timestamp, machine: &Kv) {
        let store = machine.store();
        if time >= self.from {
            self.add_keys(entry, time, store);
            self.add_znodes(entry, time, store);
            self.has_changes |= !self.text.is_empty();
        }
        self.remember(store);
    }
}

fn command(entry: &Entry) -> Option<Command> {
    let Payload::Command(bytes) = &entry.payload else { return None };
    Command::decode(&tenure_replica::command_bytes(bytes)?).ok()
}

/// Describes the author of a change of keys: its user, or the expiry of a lease. The log does not
/// record the addresses of etcd's clients.
fn author(entry: &Entry) -> String {
    if !matches!(entry.payload, Payload::Command(_)) {
        return "-".to_owned();
    }
    match command(entry) {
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
