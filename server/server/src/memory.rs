//! Detects the memory that this process may use, from which the default memory budget is derived.

use std::cell::Cell;
use std::fs;
use std::path::Path;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

/// The allowance that is subtracted from `ulimit -d`, because that limit also counts memory that is
/// mapped but unused: stacks, and the allocator's arenas.
const IDLE_DATA_BYTES: u64 = 160 << 20;

/// Returns the memory available to this process, in bytes, or `None` if no limit is known.
///
/// This is the minimum of the machine's memory, the limits of the process's cgroup and its
/// ancestors, and `ulimit -d`.
pub fn available_memory_bytes() -> Option<u64> {
    // A file that cannot be opened just now must not look like a limit that was lifted.
    let is_incomplete = Cell::new(false);
    let read = |path: &Path| {
        let text = fs::read_to_string(path);
        let errno = text.as_ref().err().and_then(Errno::from_io_error);
        if matches!(errno, Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)) {
            is_incomplete.set(true);
        }
        text.ok()
    };
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| total_bytes(&text));
    let cgroups = read(Path::new("/proc/self/cgroup")).and_then(|text| cgroup_limit(&text, read));
    let data = getrlimit(Resource::Data)
        .current
        .map(|bytes| bytes.saturating_sub(IDLE_DATA_BYTES).max(bytes / 8));
    if is_incomplete.get() {
        return None;
    }
    [machine, cgroups, data].into_iter().flatten().min()
}

fn total_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Returns the lowest memory limit of the cgroups in `membership`, the text of `/proc/self/cgroup`,
/// and of their ancestors. The root is included, because a container may see its own cgroup as the
/// root regardless of the listed path.
fn cgroup_limit(membership: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = match controllers {
            // Above `memory.high`, the kernel stalls the process instead of killing it.
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let limits = Path::new(path.trim_start_matches('/'))
            .ancestors()
            .flat_map(|group| files.iter().map(move |file| Path::new(root).join(group).join(file)))
            .filter_map(|path| read(&path));
        limits.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    membership.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lowest_cgroup_limit_among_ancestors_applies() {
        let read = |path: &Path| {
            let text = match path.to_str()? {
                "/sys/fs/cgroup/pods/a/memory.max" => "max\n",
                "/sys/fs/cgroup/pods/b/memory.high" => "800\n",
                "/sys/fs/cgroup/pods/memory.max" => "1000\n",
                "/sys/fs/cgroup/memory/memory.limit_in_bytes" => "500\n",
                _ => return None,
            };
            Some(text.to_owned())
        };
        assert_eq!(cgroup_limit("0::/pods/a\n", read), Some(1000));
        assert_eq!(cgroup_limit("0::/pods/b\n", read), Some(800));
        assert_eq!(cgroup_limit("5:cpu,cpuacct:/x\n4:memory:/docker/abc\n", read), Some(500));
        assert_eq!(cgroup_limit("0::/\n", read), None);
        assert_eq!(total_bytes("MemTotal:        2048 kB\nMemFree: 1 kB\n"), Some(2 << 20));
    }
}
