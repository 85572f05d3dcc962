//! Bulk operations: filling the store, listing all keys, and capturing and replaying a history.

use std::fs::File;
use std::io::{BufReader, BufWriter, Read, Write};
use std::time::Duration;

use etcd_client::{Client, GetOptions, WatchOptions};
use tokio::task::JoinSet;

use crate::{PREFIX, Result, key};

const IN_FLIGHT: usize = 64;
/// The number of keys in one page of a list, as in Kubernetes.
const PAGE_KEYS: i64 = 500;
/// One in this many of the pods recorded by `stock capture` serves as a template for generated
/// values.
const SAMPLE_STEP: usize = 13;

type Pair = (Vec<u8>, Vec<u8>);

pub async fn fill(
    clients: &[Client],
    keys: usize,
    mut value: impl FnMut() -> Vec<u8>,
) -> Result<()> {
    put_all(clients, (0..keys).map(|number| (key(number).into(), value()))).await
}

pub async fn put_all(clients: &[Client], pairs: impl Iterator<Item = Pair>) -> Result<()> {
    let mut puts = JoinSet::new();
    for ((key, value), client) in pairs.zip(clients.iter().cycle()) {
        if puts.len() == IN_FLIGHT {
            puts.join_next().await.expect("some are in flight")??;
        }
        let mut kv = client.kv_client();
        puts.spawn(async move { kv.put(key, value, None).await.map(drop) });
    }
    Ok(puts.join_all().await.into_iter().collect::<std::result::Result<(), _>>()?)
}

/// Reads all keys at one revision, page by page, with an optional pause between pages. Returns the
/// number of keys and the total size of their values in bytes.
pub async fn list(client: &Client, pause: Option<Duration>) -> Result<(usize, usize)> {
    let mut kv = client.kv_client().max_decoding_message_size(usize::MAX);
    let mut start = Vec::from(PREFIX);
    let mut revision = 0;
    let mut keys = 0;
    let mut bytes = 0;
    loop {
        let options = GetOptions::new().with_range(format!("{PREFIX}~")).with_limit(PAGE_KEYS);
        let page = kv.get(start, Some(options.with_revision(revision))).await?;
        keys += page.kvs().len();
        bytes += page.kvs().iter().map(|pair| pair.value().len()).sum::<usize>();
        let last = match page.kvs().last() {
            Some(last) if page.more() => last,
            _ => return Ok((keys, bytes)),
        };
        start = [last.key(), &[0]].concat();
        if revision == 0 {
            revision = page.header().ok_or("no header")?.revision();
        }
        if let Some(pause) = pause {
            tokio::time::sleep(pause).await;
        }
    }
}

/// Saves every put in the store's history to the file at `path`.
///
/// Each key and each value is preceded by its length, in four little-endian bytes.
pub async fn capture(client: &Client, path: &str) -> Result<()> {
    let last =
        client.kv_client().put("end", "", None).await?.header().ok_or("no header")?.revision();
    let options = WatchOptions::new().with_all_keys().with_start_revision(1);
    let mut stream = client
        .watch_client()
        .max_decoding_message_size(usize::MAX)
        .watch("", Some(options))
        .await?;
    let mut out = BufWriter::new(File::create(path)?);
    while let Some(response) = stream.message().await?.filter(|response| !response.canceled()) {
        for pair in response
            .events()
            .iter()
            .filter_map(|event| event.kv())
            .filter(|pair| pair.version() > 0)
        {
            if pair.mod_revision() == last {
                return Ok(out.flush()?);
            }
            for bytes in [pair.key(), pair.value()] {
                out.write_all(&(bytes.len() as u32).to_le_bytes())?;
                out.write_all(bytes)?;
            }
        }
    }
    Err("the watch has ended: is the history compacted?".into())
}

pub fn captured(path: &str) -> Result<impl Iterator<Item = Pair>> {
    let mut input = BufReader::new(File::open(path)?);
    let mut next = move || {
        let mut len = [0; 4];
        input.read_exact(&mut len).ok()?;
        let mut bytes = vec![0; u32::from_le_bytes(len) as usize];
        input.read_exact(&mut bytes).ok().map(|()| bytes)
    };
    Ok(std::iter::from_fn(move || Some((next()?, next()?))))
}

/// Returns a generator of values. Each value is a random pod from the file of recorded puts at
/// `path`, with new random digits in its long hexadecimal numbers (UIDs and container ids).
pub fn variants(path: &str) -> Result<impl FnMut() -> Vec<u8>> {
    let pods =
        captured(path)?.filter(|(key, _)| key.starts_with(b"/registry/pods/")).step_by(SAMPLE_STEP);
    let samples: Vec<_> = pods.map(|(_, value)| (id_positions(&value), value)).collect();
    Ok(move || {
        let (positions, value) = &samples[fastrand::usize(..samples.len())];
        let mut value = value.clone();
        positions.iter().for_each(|&at| value[at] = fastrand::digit(16) as u8);
        value
    })
}

/// Returns the positions of the digits of all long hexadecimal ids in `value`.
///
/// Image digests are skipped, because they are the same in all pods of a workload.
fn id_positions(value: &[u8]) -> Vec<usize> {
    let is_part = |byte: &u8| byte.is_ascii_hexdigit() || *byte == b'-';
    let mut positions = Vec::new();
    let mut start = 0;
    for run in value.split(|byte| !is_part(byte)) {
        if run.len() >= 32 && !value[..start].ends_with(b"sha256:") {
            positions.extend((start..start + run.len()).filter(|&at| value[at] != b'-'));
        }
        start += run.len() + 1;
    }
    positions
}
