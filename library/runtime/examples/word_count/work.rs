//! The map and reduce functions, and their files in the directory of a job.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use crate::job::{Attempt, AttemptId, PARTITIONS, Work};

pub(crate) type Counts = BTreeMap<String, u64>;

/// Runs a task. An error names the input or the partition.
pub(crate) fn run(attempt: &Attempt, work: &Work) -> Result<(), String> {
    match work {
        Work::Map { input } => {
            println!("mapping {}", input.display());
            map(attempt, input).map_err(|error| format!("cannot map {}: {error}", input.display()))
        }
        Work::Reduce { partition, maps } => {
            println!("reducing {partition}");
            reduce(attempt, *partition, maps)
                .map_err(|error| format!("cannot reduce partition {partition}: {error}"))
        }
    }
}

/// Counts the words of one input, and writes one file of counts for each partition.
fn map(attempt: &Attempt, input: &Path) -> io::Result<()> {
    let mut partitions = vec![Counts::new(); PARTITIONS];
    for line in BufReader::new(File::open(input)?).split(b'\n') {
        let text = String::from_utf8_lossy(&line?).to_lowercase();
        for word in text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()) {
            let partition = word.bytes().map(usize::from).sum::<usize>() % PARTITIONS;
            *partitions[partition].entry(word.to_owned()).or_default() += 1;
        }
    }
    for (partition, counts) in partitions.iter().enumerate() {
        write(attempt, partition, counts)?;
    }
    Ok(())
}

/// Adds up the counts that all map tasks have written for one partition.
fn reduce(attempt: &Attempt, partition: usize, maps: &[AttemptId]) -> io::Result<()> {
    let mut sums = Counts::new();
    for &map in maps {
        for (word, count) in read(&attempt.job, map, partition)? {
            *sums.entry(word).or_default() += count;
        }
    }
    write(attempt, partition, &sums)
}

pub(crate) fn read(job: &Path, attempt: AttemptId, partition: usize) -> io::Result<Counts> {
    Ok(serde_json::from_slice(&fs::read(path(job, attempt, partition))?)?)
}

fn write(attempt: &Attempt, partition: usize, counts: &Counts) -> io::Result<()> {
    let mut file = File::create(path(&attempt.job, attempt.id, partition))?;
    file.write_all(&serde_json::to_vec(counts)?)?;
    file.sync_all()
}

fn path(job: &Path, attempt: AttemptId, partition: usize) -> PathBuf {
    job.join(format!("{attempt}-{partition}.json"))
}
