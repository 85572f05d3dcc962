//! The simulated disks of one machine, and their faults.

use tenure_disk::{Crash, MemoryDisk, SPACE_FILE};
use tenure_random::{CERTAIN_PPM, Random};

/// The three simulated disks of a member: for its identity, its log and its checkpoints. A clone
/// refers to the same disks.
#[derive(Clone, Debug, Default)]
pub struct Disks {
    /// The disk that stores the member's metadata, such as its ids and the ids of its peers' data
    /// directories.
    pub identity: MemoryDisk,
    /// The disk of the write-ahead log.
    pub log: MemoryDisk,
    /// The disk of the checkpoints.
    pub checkpoints: MemoryDisk,
}

impl Disks {
    /// All three disks.
    pub fn all(&self) -> [&MemoryDisk; 3] {
        [&self.identity, &self.log, &self.checkpoints]
    }

    /// Returns an independent copy of all three disks.
    #[must_use]
    pub fn fork(&self) -> Disks {
        let Disks { identity, log, checkpoints } = self;
        Disks { identity: identity.fork(), log: log.fork(), checkpoints: checkpoints.fork() }
    }

    /// Limits each disk to the space that it already uses, so that further allocations fail.
    pub(crate) fn fill(&self) {
        for disk in self.all() {
            disk.set_capacity_bytes(Some(disk.used_bytes()));
        }
    }

    /// Removes the limit on each disk's capacity.
    pub(crate) fn unlimit_capacity(&self) {
        for disk in self.all() {
            disk.set_capacity_bytes(None);
        }
    }

    /// Whether the member has its placeholder file, which reserves space so that it can restart on
    /// a full disk.
    pub(crate) fn has_reserve(&self) -> bool {
        self.identity.names().iter().any(|name| name == SPACE_FILE)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.all().iter().any(|disk| disk.capacity_bytes().is_some())
    }

    pub(crate) fn has_power_failed(&self) -> bool {
        self.all().iter().any(|disk| disk.has_power_failed())
    }

    /// Sets up a power failure that hits during one of the next few modifications of the log's disk
    /// or of the checkpoints' disk.
    pub(crate) fn arm_worker_crash(&self, random: &mut Random) {
        // A log write makes one or two changes to its disk; a checkpoint makes a dozen before its
        // manifest is in place.
        const LOG_CHANGES: u64 = 6;
        const CHECKPOINT_CHANGES: u64 = 16;
        let choices = [(&self.log, LOG_CHANGES), (&self.checkpoints, CHECKPOINT_CHANGES)];
        let (disk, soon) = random.pick(&choices);
        disk.fail_power_after(random.below(soon));
    }

    /// Sets up a power failure that hits during one of the next few modifications of a random disk,
    /// to interrupt the upcoming recovery.
    pub(crate) fn arm_recovery_crash(&self, random: &mut Random) {
        const RECOVERY_CHANGES: u64 = 12;
        random.pick(&self.all()).fail_power_after(random.below(RECOVERY_CHANGES));
    }

    /// Cancels a power failure that has not happened yet.
    pub(crate) fn disarm(&self) {
        for disk in self.all() {
            disk.fail_power_after(u64::MAX);
        }
    }

    /// Flips a bit in a synced file or removes a file, and returns a description of the damage;
    /// `None` if the chosen disk has no suitable file.
    ///
    /// In the newest segment of the log, only the first `vouched_bytes` are corrupted: beyond them,
    /// corruption cannot be distinguished from an unfinished write.
    pub(crate) fn rot(&self, vouched_bytes: u64, random: &mut Random) -> Option<String> {
        let disk = random.pick(&[
            &self.log,
            &self.log,
            &self.checkpoints,
            &self.checkpoints,
            &self.identity,
        ]);
        let mut names = disk.names();
        // See `damage_values`.
        names.retain(|name| !is_value_file(name));
        let newest = names.iter().filter(|name| name.starts_with("segment-")).max();
        let rots = |name: &String| {
            let bytes = disk.content(name)?.len() as u64;
            Some(if Some(name) == newest { vouched_bytes.min(bytes) } else { bytes })
        };
        let files = names.iter().filter_map(|name| Some((name, rots(name)?)));
        let files: Vec<(&String, u64)> = files.filter(|(_, bytes)| *bytes > 0).collect();
        if files.is_empty() {
            return None;
        }
        let (name, bytes) = random.pick(&files);
        if random.chance(CERTAIN_PPM / 5) {
            // The newest segment of a log is removed only together with all others: for some
            // seconds nothing shows that it existed.
            let goes = |other: &&String| {
                *other == name || Some(name) == newest && other.starts_with("segment-")
            };
            let gone: Vec<&str> = names.iter().filter(goes).map(String::as_str).collect();
            for name in &gone {
                disk.lose(name);
            }
            return Some(format!("{} is gone", gone.join(", ")));
        }
        // File headers get extra weight, since they determine how the rest is read.
        let within = if random.chance(CERTAIN_PPM / 3) { bytes.min(64) } else { bytes };
        let bit = random.below(8 * within);
        disk.rot(name, bit);
        Some(format!("bit {bit} of {name} has turned over"))
    }

    /// Flips a bit in a random one of the state machine's data files. If the member is
    /// down, the file is sometimes removed instead.
    pub(crate) fn damage_values(&self, is_down: bool, random: &mut Random) {
        let mut names = self.checkpoints.names();
        names.retain(|name| is_value_file(name));
        if names.is_empty() {
            return;
        }
        let name = &names[random.below(names.len() as u64) as usize];
        let bytes = self.checkpoints.content(name).map_or(0, |content| content.len() as u64);
        if is_down && random.chance(CERTAIN_PPM / 3) {
            self.checkpoints.lose(name);
        } else if bytes > 0 {
            self.checkpoints.rot(name, random.below(8 * bytes));
        }
    }

    pub(crate) fn crash(&self, crash: Crash, random: &mut Random) {
        for disk in self.all() {
            disk.crash(crash, random.next_u64());
        }
    }
}

fn is_value_file(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, extension)| extension == "data")
}
