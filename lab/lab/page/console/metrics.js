// What a member's /metrics say beyond its status. Tenure and etcd have the same names for these.

/**
 * @typedef {object} Sample
 * @property {number} at When it was taken, in milliseconds.
 * @property {Map<number, number>} fsyncs How many writes of the log took at most so long, in seconds.
 * @property {number} watches
 * @property {number} processor Seconds.
 * @property {number} memory Bytes.
 * @property {number | null} backupAge Of the newest moment that the continuous backup can restore, in seconds. None without one.
 * @property {number | null} uploadAge The age of the newest moment that was uploaded, in seconds.
 * @property {string[]} backupProblems The kinds of problem that the member has with the backup.
 * @property {Record<string, number>} tree The gauges of the znodes, without their prefix.
 *
 * @typedef {object} Load What was seen between two samples.
 * @property {number | null} fsyncMs 99 of 100 writes of the log were not slower. None without writes.
 * @property {number} watches
 * @property {number} processor Its share of one processor.
 * @property {number} memory
 */

const LINE = /^(etcd_disk_wal_fsync_duration_seconds_bucket|grpc_server_started_total|grpc_server_handled_total|etcd_debugging_mvcc_watcher_total|process_cpu_seconds_total|process_resident_memory_bytes|tenure_backup_(?:age_seconds|uploaded_age_seconds|problem))(?:\{(.*)\})? (\S+)$/;

/** @param {string} text @param {number} at @returns {Sample} */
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
    // Streams that have begun and not ended.
    else if (labels.includes('grpc_method="Watch"') && labels.includes('etcdserverpb')) sample.watches += name.includes('started') ? value : -value;
  }
  if (watchers !== null) sample.watches = watchers;
  return sample;
}

/** @param {Sample | null} before @param {Sample} now @returns {Load} */
export function load(before, now) {
  // A member that was started again counts from 0.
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
