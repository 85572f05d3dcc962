//! Records the entry at which the state machine fails or hangs, and turns that record into a
//! refusal if the operator asks for it: see [`tenure_replica::skip`].
//!
//! The record proves that this member's state lacks the entry. So each start removes it before the
//! entry is tried again, and so does a call that returns after all.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tenure_disk::{AnyDisk, Disk, DiskFile, remove_if_exists};
use tenure_raft::{Entry, Payload};
use tenure_replica::data_dir::{FAILED_ENTRY_PREFIX, REFUSED_ENTRY_PREFIX};
use tenure_replica::skip::{EntryName, Witness};
use tenure_replica::{MachineType, command_bytes};

use crate::host::Host;

/// The environment variable that is the default of `Options::skip_entry`.
pub(crate) const SKIP_VARIABLE: &str = "TENURE_SKIP_ENTRY";
/// The interval at which the running call is looked at. One that is seen twice counts as hanging.
const WATCH_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the entries that this member refuses. `requested` becomes one of them if the last
/// process has failed at it, or if the member is about to begin a new cluster from its log.
pub(crate) fn load_refused(
    disk: &AnyDisk,
    requested: Option<EntryName>,
    is_forcing: bool,
) -> io::Result<Vec<EntryName>> {
    let mut refused = Vec::new();
    for file in disk.list()? {
        let named = |prefix| file.strip_prefix(prefix)?.parse::<EntryName>().ok();
        refused.extend(named(REFUSED_ENTRY_PREFIX));
        let Some(failed) = named(FAILED_ENTRY_PREFIX) else { continue };
        if requested == Some(failed) {
            disk.rename(&file, &format!("{REFUSED_ENTRY_PREFIX}{failed}"))?;
            refused.push(failed);
        } else {
            disk.remove(&file)?;
        }
        disk.sync_directory()?;
    }
    match requested.filter(|it| !refused.contains(it)) {
        Some(entry) if is_forcing => refused.push(entry),
        Some(entry) => tracing::warn!(
            %entry,
            "{SKIP_VARIABLE} has no effect: this member has not failed at that entry in its last run"
        ),
        None => {}
    }
    Ok(refused)
}

/// The witness of a member's state machine.
#[derive(Debug)]
pub(crate) struct Recorder {
    /// The member's directory. A hanging call must not be all that keeps it locked.
    disk: Weak<AnyDisk>,
    machine_type: &'static MachineType,
    call: Mutex<Option<Call>>,
}

/// A call of the state machine that has not returned, or has failed.
#[derive(Debug)]
struct Call {
    entry: Entry,
    /// Whether the watchdog has seen the call.
    was_seen: bool,
    /// The name of the file that records the call, once there may be one.
    file: Option<String>,
}

impl Recorder {
    pub(crate) fn new(disk: &Arc<AnyDisk>, machine_type: &'static MachineType) -> Arc<Recorder> {
        Arc::new(Recorder { disk: Arc::downgrade(disk), machine_type, call: Mutex::default() })
    }

    /// Records and logs each call that hangs.
    pub(crate) async fn watch(self: Arc<Self>, host: Host) {
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let mut is_hanging = false;
            if let Some(call) = self.lock().as_mut() {
                is_hanging = call.was_seen && call.file.is_none();
                call.was_seen = true;
            }
            let recorder = self.clone();
            let record = async move { recorder.record(|call| call.was_seen) };
            if is_hanging && let Some(advice) = host.off_thread(record).await {
                tracing::error!("the state machine has not returned for seconds. {advice}");
            }
        }
    }

    /// Records the call that has failed, if there is one. Returns the advice for the operator.
    pub(crate) fn record_failure(&self) -> Option<String> {
        self.record(|_| true)
    }

    fn record(&self, is_meant: impl FnOnce(&Call) -> bool) -> Option<String> {
        let mut call = self.lock();
        let call = call.as_mut().filter(|call| is_meant(call))?;
        let name = EntryName::of(&call.entry)?;
        let disk = self.disk.upgrade()?;
        let file = call.file.insert(format!("{FAILED_ENTRY_PREFIX}{name}"));
        let path = disk.path_of(file);
        Some(match write(&disk, file, &self.describe(&call.entry)) {
            Ok(()) => format!(
                "The entry is {name}, and its command is in {}. If all members fail at this entry, \
                 start a corrected program, or start them all with {SKIP_VARIABLE}={name} to skip it",
                path.display()
            ),
            Err(error) => format!("The entry is {name}; cannot write {}: {error}", path.display()),
        })
    }

    fn describe(&self, entry: &Entry) -> String {
        let Payload::Command(payload) = &entry.payload else { return String::new() };
        match command_bytes(payload) {
            Some(command) => self.machine_type.describe_command(&command) + "\n",
            None => "the migration to a new feature level\n".to_owned(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Call>> {
        self.call.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Witness for Recorder {
    fn begin(&self, entry: &Entry) {
        *self.lock() = Some(Call { entry: entry.clone(), was_seen: false, file: None });
    }

    fn end(&self) {
        let mut call = self.lock();
        if let Some(file) = call.take().and_then(|call| call.file)
            && let Some(disk) = self.disk.upgrade()
        {
            let removed = remove_if_exists(&*disk, &file).and_then(|_| disk.sync_directory());
            removed.expect("the record of a hanging entry can be removed");
            tracing::info!("the state machine has returned from the entry after all");
        }
    }
}

fn write(disk: &AnyDisk, name: &str, text: &str) -> io::Result<()> {
    remove_if_exists(disk, name)?;
    let mut file = disk.create(name)?;
    file.write_at(0, text.as_bytes())?;
    file.sync()?;
    disk.sync_directory()
}
