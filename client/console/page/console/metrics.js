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
 * @property {Map<string, Record<string, number>>} peers The metrics of each link, by the peer's
 *   hexadecimal id and then by name.
 * @property {number} priority The member's election priority.
 * @property {boolean} isReadReplica
 *
 * @typedef {object} Link A member's view of its link to a peer.
 * @property {number | null} ms The round-trip time; null if it has not been measured.
 * @property {boolean} isDown Whether there is no direct connection.
 * @property {boolean} isRelayed Whether messages go through a third member.
 *
 * @typedef {object} Load A member's load between two samples.
 * @property {number | null} fsyncMs The 99th percentile of WAL fsync latency, as the upper bound of
 *   its histogram bucket; null before the first fsync.
 * @property {number} watches The watches of both protocols.
 * @property {number} znodeRate The cluster's ZooKeeper writes per second, as this member saw them.
 * @property {number} processor The CPU usage, where 1 is one full core.
 * @property {number} memory
 * @property {Map<string, Link>} links The member's links, by the peer's hexadecimal id.
 */

const LINE = /^(etcd_disk_wal_fsync_duration_seconds_bucket|grpc_server_started_total|grpc_server_handled_total|etcd_debugging_mvcc_watcher_total|process_cpu_seconds_total|process_resident_memory_bytes|tenure_election_priority|tenure_is_read_replica|tenure_backup_(?:age_seconds|uploaded_age_seconds|problem))(?:\{(.*)\})? (\S+)$/;
const PEER_LINE = /^(tenure_peer_(?:relayed|round_trip_seconds)|etcd_network_(?:active_peers|peer_round_trip_time_seconds_(?:sum|count)))\{.*\b(?:To|Remote)="(\w+)".*\} (\S+)$/;

/**
 * Parses a sample from the Prometheus text format.
 * @param {string} text
 * @param {number} at
 * @returns {Sample}
 */
export function parse(text, at) {
  /** @type {Sample} */
  const sample = { at, fsyncs: new Map(), watches: 0, processor: 0, memory: 0, backupAge: null, uploadAge: null, backupProblems: [], tree: {}, peers: new Map(), priority: 0, isReadReplica: false };
  /** @type {number | null} */
  let watchers = null;
  for (const line of text.split('\n')) {
    const ofTree = /^tenure_zookeeper_(\w+) (\d+)$/.exec(line);
    if (ofTree) sample.tree[ofTree[1]] = Number(ofTree[2]);
    const ofPeer = PEER_LINE.exec(line);
    if (ofPeer) sample.peers.set(ofPeer[2], { ...sample.peers.get(ofPeer[2]), [ofPeer[1]]: Number(ofPeer[3]) });
    const found = LINE.exec(line);
    if (!found) continue;
    const [, name, labels, number] = found;
    const value = Number(number);
    if (name === 'process_cpu_seconds_total') sample.processor = value;
    else if (name === 'process_resident_memory_bytes') sample.memory = value;
    else if (name === 'tenure_election_priority') sample.priority = value;
    else if (name === 'tenure_is_read_replica') sample.isReadReplica = value === 1;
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
 * Computes the state of a link from its metrics in two consecutive samples. Without Tenure's gauge,
 * the round-trip time is the mean of the new values in etcd's histogram.
 * @param {Record<string, number> | undefined} before
 * @param {Record<string, number>} now
 * @param {Link | undefined} known The previous result. etcd adds a value only every 30 s.
 * @returns {Link}
 */
function link(before, now, known) {
  const added = (/** @type {string} */ name) => (now[name] ?? 0) - (before?.[name] ?? 0);
  const sum = added('etcd_network_peer_round_trip_time_seconds_sum');
  const count = added('etcd_network_peer_round_trip_time_seconds_count');
  const seconds = now.tenure_peer_round_trip_seconds ?? (count > 0 ? sum / count : 0);
  return { ms: seconds > 0 ? seconds * 1000 : (known?.ms ?? null), isDown: now.etcd_network_active_peers === 0, isRelayed: now.tenure_peer_relayed === 1 };
}

/**
 * Computes a member's load from two consecutive samples.
 * @param {Sample | null} before
 * @param {Sample} now
 * @param {Load | null} known The previous result, for the latencies that have no new values.
 * @returns {Load}
 */
export function load(before, now, known) {
  // A restart resets the counters, which makes the earlier sample useless.
  const since = before && before.processor <= now.processor ? before : null;
  const written = [...now.fsyncs].map(([bound, value]) => /** @type {[number, number]} */ ([bound, value - (since?.fsyncs.get(bound) ?? 0)]));
  const all = Math.max(0, ...written.map(([, value]) => value));
  const slow = written.sort(([a], [b]) => a - b).find(([, value]) => value >= all * 0.99);
  return {
    fsyncMs: all && slow ? slow[0] * 1000 : (known?.fsyncMs ?? null),
    watches: now.watches + (now.tree.watches ?? 0),
    // The zxid is 0 until the member has loaded its znodes.
    znodeRate: since?.tree.zxid ? Math.max(0, now.tree.zxid - since.tree.zxid) / ((now.at - since.at) / 1000) : 0,
    processor: since ? (now.processor - since.processor) / ((now.at - since.at) / 1000) : 0,
    memory: now.memory,
    links: new Map([...now.peers].map(([id, metrics]) => [id, link(since?.peers.get(id), metrics, known?.links.get(id))])),
  };
}
