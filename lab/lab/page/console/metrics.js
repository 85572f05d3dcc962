// Parses the metrics that the console shows from a member's `/metrics`. Those without the prefix
// `tenure_` have the same names in Tenure and etcd.

/**
 * @typedef {object} Sample The metrics of a member at one time.
 * @property {number} at The time of the sample, in milliseconds.
 * @property {Map<number, number>} fsyncs The cumulative histogram of WAL fsync latency: the count
 *   for each upper bound in seconds.
 * @property {number} watches
 * @property {number} processor The total CPU time of the process, in seconds.
 * @property {number} memory The resident memory, in bytes.
 * @property {number | null} backupAge The age in seconds of the newest point that the continuous
 *   backup can restore; null without a backup.
 * @property {number | null} uploadAge The age in seconds of the newest point that was uploaded.
 * @property {string[]} backupProblems The kinds of backup problem that the member reports.
 * @property {Record<string, number>} tree The `tenure_zookeeper_*` gauges, by name without that
 *   prefix.
 *
 * @typedef {object} Load A member's load between two samples.
 * @property {number | null} fsyncMs The 99th percentile of WAL fsync latency, as the upper bound of
 *   its histogram bucket; null if there was no fsync.
 * @property {number} watches
 * @property {number} processor The CPU usage, where 1 is one full core.
 * @property {number} memory
 */

const LINE = /^(etcd_disk_wal_fsync_duration_seconds_bucket|grpc_server_started_total|grpc_server_handled_total|etcd_debugging_mvcc_watcher_total|process_cpu_seconds_total|process_resident_memory_bytes|tenure_backup_(?:age_seconds|uploaded_age_seconds|problem))(?:\{(.*)\})? (\S+)$/;

/**
 * Parses a sample from the Prometheus text format.
 * @param {string} text
 * @param {number} at
 * @returns {Sample}
 */
export function parse(text, at) {
  /** @type {Sample} */
  const sample = { at, fsyncs: new Map(), watches: 0, processor: 0, memory: 0, backupAge: null, uploadAge: null, backupProblems: [], tree: {} };
  /** @type {number | null} */
  let watchers = null;
  for (const line of text.split('\n')) {
    const ofTree = /^tenure_zookeeper_(\w+) (\d+)$/.exec(line);
    if (ofTree) sample.tree[ofTree[1]] = Number(ofTree[2]);
    const found = LINE.exec(line);
    if (!found) continue;
    const [, name, labels, number] = found;
    const value = Number(number);
    if (name === 'process_cpu_seconds_total') sample.processor = value;
    else if (name === 'process_resident_memory_bytes') sample.memory = value;
    else if (name === 'tenure_backup_age_seconds') sample.backupAge = value;
    else if (name === 'tenure_backup_uploaded_age_seconds') sample.uploadAge = value;
    else if (name === 'tenure_backup_problem') sample.backupProblems.push(...(value ? [labels.split('"')[1]] : []));
    else if (name === 'etcd_debugging_mvcc_watcher_total') watchers = value;
    else if (name.startsWith('etcd_disk')) sample.fsyncs.set(Number(/le="([^"]+)"/.exec(labels)?.[1].replace('+Inf', 'Infinity')), value);
    // The fallback if there is no watcher gauge: open Watch streams, as started minus handled.
    else if (labels.includes('grpc_method="Watch"') && labels.includes('etcdserverpb')) sample.watches += name.includes('started') ? value : -value;
  }
  if (watchers !== null) sample.watches = watchers;
  return sample;
}

/**
 * Computes a member's load from two consecutive samples.
 * @param {Sample | null} before
 * @param {Sample} now
 * @returns {Load}
 */
export function load(before, now) {
  // A restart resets the counters, which makes the earlier sample useless.
  const since = before && before.processor <= now.processor ? before : null;
  const written = [...now.fsyncs].map(([bound, value]) => /** @type {[number, number]} */ ([bound, value - (since?.fsyncs.get(bound) ?? 0)]));
  const all = Math.max(0, ...written.map(([, value]) => value));
  const slow = written.sort(([a], [b]) => a - b).find(([, value]) => value >= all * 0.99);
  return {
    fsyncMs: all && slow ? slow[0] * 1000 : null,
    watches: now.watches,
    processor: since ? (now.processor - since.processor) / ((now.at - since.at) / 1000) : 0,
    memory: now.memory,
  };
}
