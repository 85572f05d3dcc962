//! The simulated disks of one machine, and their faults.

use tenure_disk::{Crash, MemoryDisk, SPACE_FILE};
use tenure_testkit::{CERTAIN_PPM, Random};

/// The three directories of a member.
#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) identity: MemoryDisk,
    pub(super) log: MemoryDisk,
    pub(super) checkpoints: MemoryDisk,
}

impl Disks {
    pub(super) fn all(&self) -> [&MemoryDisk; 3] {
        [&self.identity, &self.log, &self.checkpoints]
    }

    /// A copy of all three.
    pub(super) fn fork(&self) -> Disks {
        let Disks { identity, log, checkpoints } = self;
        Disks { identity: identity.fork(), log: log.fork(), checkpoints: checkpoints.fork() }
    }

    /// No further space can be allocated.
    pub(super) fn fill(&self) {
        for disk in self.all() {
            disk.set_capacity_bytes(Some(disk.used_bytes()));
        }
    }

    /// There is unlimited space.
    pub(super) fn empty(&self) {
        for disk in self.all() {
            disk.set_capacity_bytes(None);
        }
    }

    /// Whether the reserve for the next start exists.
    pub(super) fn has_space(&self) -> bool {
        self.identity.names().iter().any(|name| name == SPACE_FILE)
    }

    pub(super) fn is_full(&self) -> bool {
        self.all().iter().any(|disk| disk.capacity_bytes().is_some())
    }

    pub(super) fn has_power_failed(&self) -> bool {
        self.all().iter().any(|disk| disk.has_power_failed())
    }

    /// Lets the power fail in the middle of an upcoming change that a worker makes to its disk.
    pub(super) fn arm_worker_crash(&self, random: &mut Random) {
        // A write of the log is a change or two; a checkpoint needs a dozen until its manifest is
        // in place.
        const LOG_CHANGES: u64 = 6;
        const CHECKPOINT_CHANGES: u64 = 16;
        let choices = [(&self.log, LOG_CHANGES), (&self.checkpoints, CHECKPOINT_CHANGES)];
        let (disk, soon) = random.pick(&choices);
        disk.fail_power_after(random.below(soon));
    }

    /// Lets the power fail in the middle of a change that a recovery makes to a disk.
    pub(super) fn arm_recovery_crash(&self, random: &mut Random) {
        const RECOVERY_CHANGES: u64 = 12;
        random.pick(&self.all()).fail_power_after(random.below(RECOVERY_CHANGES));
    }

    /// Cancels a power failure that has not happened yet.
    pub(super) fn disarm(&self) {
        for disk in self.all() {
            disk.fail_power_after(u64::MAX);
        }
    }

    /// Corrupts or removes synced data; returns a description. In the newest segment of the log
    /// only the first `vouched_bytes` are corrupted: beyond them, corruption cannot be
    /// distinguished from an unfinished write (ADR 4).
    pub(super) fn rot(&self, vouched_bytes: u64, random: &mut Random) -> Option<String> {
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
            // seconds nothing shows that it existed (ADR 4).
            let goes = |other: &&String| {
                *other == name || Some(name) == newest && other.starts_with("segment-")
            };
            let gone: Vec<&str> = names.iter().filter(goes).map(String::as_str).collect();
            for name in &gone {
                disk.lose(name);
            }
            return Some(format!("{} is gone", gone.join(", ")));
        }
        // The beginnings of files determine how the rest is read.
        let within = if random.chance(CERTAIN_PPM / 3) { bytes.min(64) } else { bytes };
        let bit = random.below(8 * within);
        disk.rot(name, bit);
        Some(format!("bit {bit} of {name} has turned over"))
    }

    /// Flips a bit in a value file, or removes the file if the member is down.
    pub(super) fn damage_values(&self, is_down: bool, random: &mut Random) {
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

    pub(super) fn crash(&self, crash: Crash, random: &mut Random) {
        for disk in self.all() {
            disk.crash(crash, random.next_u64());
        }
    }
}

fn is_value_file(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, extension)| extension == "data")
}
