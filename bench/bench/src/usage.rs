//! The resource usage of processes, read from `/proc/PID`: the user and system CPU time of all
//! threads (`stat`), memory (`status`), and disk writes (`io`).

use std::fs;

use rustix::time::{ClockId, clock_gettime};

/// The total resource usage of a set of processes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// The CPU time, in microseconds. Its resolution is one clock tick of the kernel, usually 10
    /// ms.
    pub(crate) cpu_us: u64,
    /// The resident memory (`VmRSS`), in bytes.
    pub(crate) memory_bytes: u64,
    /// The sum of the processes' peak resident memory (`VmHWM`), in bytes.
    pub(crate) peak_memory_bytes: u64,
    /// The number of bytes written to disk, or `None` if it cannot be read, as for the processes of
    /// other users.
    pub(crate) written_bytes: Option<u64>,
}

impl Usage {
    /// Reads the total usage of the processes since they started.
    pub(crate) fn from_pids(pids: &[u32]) -> Result<Usage, String> {
        let mut sum = Usage { written_bytes: Some(0), ..Usage::default() };
        for &pid in pids {
            let status = read(pid, "status")?;
            let bytes = |name: &str| {
                let kib = number_after(&status, name)
                    .ok_or_else(|| format!("process {pid} has no {name}"))?;
                Ok::<u64, String>(kib << 10)
            };
            sum.cpu_us += cpu_us(pid)?;
            sum.memory_bytes += bytes("VmRSS:")?;
            sum.peak_memory_bytes += bytes("VmHWM:")?;
            let written = read(pid, "io").ok().and_then(|io| number_after(&io, "write_bytes:"));
            sum.written_bytes = sum.written_bytes.zip(written).map(|(sum, written)| sum + written);
        }
        Ok(sum)
    }

    /// Returns the CPU time and disk writes since the sample `before`, with the memory figures of
    /// `self`.
    pub(crate) fn since(self, before: Usage) -> Usage {
        let written = self.written_bytes.zip(before.written_bytes);
        Usage {
            cpu_us: self.cpu_us.saturating_sub(before.cpu_us),
            written_bytes: written.map(|(now, before)| now.saturating_sub(before)),
            ..self
        }
    }
}

/// The CPU time of this process, in microseconds. This also works without `/proc`.
pub(crate) fn own_cpu_us() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    time.tv_sec as u64 * 1_000_000 + time.tv_nsec as u64 / 1000
}

fn read(pid: u32, file: &str) -> Result<String, String> {
    let path = format!("/proc/{pid}/{file}");
    fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))
}

fn cpu_us(pid: u32) -> Result<u64, String> {
    let stat = read(pid, "stat")?;
    let ticks = ticks(&stat).ok_or_else(|| format!("cannot parse /proc/{pid}/stat: {stat}"))?;
    Ok(ticks * (1_000_000 / rustix::param::clock_ticks_per_second()))
}

/// Parses the number in the line of `text` that begins with `name`.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().trim_end_matches(" kB").parse().ok()
}

/// Returns the sum of `utime` and `stime`, the 14th and 15th field of `/proc/PID/stat`. Fields are
/// counted from the last `)`, because the second field is the program's name in parentheses, which
/// may contain any character.
fn ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_are_parsed_despite_parentheses_in_the_process_name() {
        let stat = "42 (a) b (c) S 1 42 42 0 -1 4194560 100 0 0 0 17 25 3 4 20 0 9 0 100 0 0";
        assert_eq!(ticks(stat), Some(42));
    }

    #[test]
    fn a_malformed_stat_is_refused() {
        for stat in
            ["", "42 (name", "42 (name) S 1", "42 (n) S 1 42 42 0 -1 4194560 100 0 0 0 x 25"]
        {
            assert_eq!(ticks(stat), None, "{stat}");
        }
    }

    #[test]
    fn numbers_are_read_from_their_lines() {
        let status = "VmHWM:\t  900 kB\nVmRSS:\t  512 kB\nVmSwap:\t many kB\n";
        assert_eq!(number_after(status, "VmRSS:"), Some(512));
        assert_eq!(number_after(status, "VmSwap:"), None);
        assert_eq!(
            number_after("write_bytes: 4096\ncancelled_write_bytes: 7\n", "write_bytes:"),
            Some(4096)
        );
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn work_and_memory_are_detected() {
        let own = [std::process::id()];
        let before = Usage::from_pids(&own).expect("this process");
        let memory = vec![1_u8; 20 << 20];
        let mut sum = 0_u64;
        while cpu_us(own[0]).expect("this process") < before.cpu_us + 20_000 {
            sum = std::hint::black_box(
                sum.wrapping_add(memory.iter().map(|&byte| u64::from(byte)).sum()),
            );
        }
        drop(memory);
        let used = Usage::from_pids(&own).expect("this process").since(before);
        assert!(used.cpu_us >= 20_000);
        assert!(own_cpu_us() >= used.cpu_us);
        assert!(used.peak_memory_bytes >= 20 << 20 && used.peak_memory_bytes >= used.memory_bytes);
        assert!(Usage::from_pids(&[u32::MAX]).is_err(), "no such process");
    }
}
