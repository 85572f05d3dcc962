// A recorded run, indexed so that the state at any time can be looked up without a replay. Times
// are in simulated milliseconds.

/**
 * @typedef {object} State The displayed state of a member. In numeric fields, 0 stands for none.
 * @property {number} id
 * @property {string} [name] The display name, if it is not derived from the id.
 * @property {'down' | 'up' | 'paused'} health
 * @property {'follower' | 'precandidate' | 'candidate' | 'leader'} role
 * @property {string} does The role's name in a protocol other than Raft; empty for Raft.
 * @property {number} term
 * @property {number} vote
 * @property {number} leader
 * @property {[number, number]} timer The start and the deadline of the election timer.
 * @property {number} start The index of the last compacted entry, after which the log starts.
 * @property {number} [start_term] The term of the last compacted entry.
 * @property {[number, number][]} terms The first index and the term of each span of log entries
 *   with the same term.
 * @property {number} last The index of the last log entry.
 * @property {number} durable The index of the last log entry that is on disk.
 * @property {number} commit
 * @property {number} applied
 * @property {string} members The member's configuration, as text such as `n1 n2 n3`.
 * @property {string[]} texts The labels of the member's last log entries, in runs where these may
 *   differ between members.
 * @property {[number, number | null, number | null][]} [progress] A leader's view of each follower:
 *   its machine, its nextIndex and its matchIndex.
 *
 * @typedef {object} Flight A message between two members.
 * @property {number} left The time at which the message was sent.
 * @property {number} end The time at which the message arrives, or disappears if it is lost.
 * @property {boolean} isLost
 * @property {Journey} journey The whole way of the message. A relayed message has two flights.
 * @property {number} from
 * @property {number} to
 * @property {string} kind One of the engine's constants, which selects the symbol.
 * @property {string} [name] A tested program's own name for the kind.
 * @property {number} term
 * @property {string} text
 *
 * @typedef {{link: string, first: number, last: number}} Journey A message's link, such as `n1>n2`,
 *   and the first and the last microsecond in which an intervention finds it in flight.
 *
 * @typedef {object} Request A client request. The time of a stage that it never reached is
 *   Infinity.
 * @property {number} id
 * @property {string} text
 * @property {number} machine
 * @property {number} asked The time at which the client sent the request.
 * @property {number} received The time at which the member received the request.
 * @property {number} answered The time at which the member sent the response.
 * @property {number} known The time at which the client received the response, or timed out.
 * @property {string} response
 *
 * @typedef {{t: number, m: number | null, kind: string, text: string}} Moment A notable event of
 *   the run, described in words. `m` is the machine that it concerns.
 * @typedef {{t: number, text: string}} Step An intervention and its time.
 * @typedef {{name: string, about: string, least: number, most: number, usual: number, value: number}} Setting
 */

/** @type {State} */
const NOTHING = {
  id: 0, health: 'down', role: 'follower', does: '', term: 0, vote: 0, leader: 0, timer: [0, 0],
  start: 0, terms: [], last: 0, durable: 0, commit: 0, applied: 0, members: '', texts: [],
};
/** The maximum number of time slices by which messages are indexed. */
const SLICES = 4096;
/** The minimum length of a slice. In a very short run, each message would be in all slices. */
const MIN_SLICE = 5;
/** The maximum number of messages that `flightsBetween` returns. More would be illegible. */
const MANY = 2500;
/** Returns whether a message is a heartbeat, or the response to one. */
const isRoutine = (/** @type {Flight} */ flight) => flight.kind.startsWith('Heartbeat');

/**
 * Returns the index of the last element whose time is at most `t`, or -1 if there is none.
 * @param {{t: number}[]} sorted
 * @param {number} t
 */
export function lastUntil(sorted, t) {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (sorted[middle].t <= t) low = middle + 1;
    else high = middle;
  }
  return low - 1;
}

export class Recording {
  /** @param {any} shown The server's JSON for a run: see docs/internals/laboratory.md. */
  constructor(shown) {
    const { run } = shown;
    const ms = (/** @type {number} */ us) => us / 1000;
    const orNever = (/** @type {number} */ us) => (us ? us / 1000 : Infinity);
    this.engine = /** @type {'server' | 'paper' | 'model' | 'program'} */ (shown.engine);
    /** Whether the Raft tester has played the run. It has whole milliseconds, and opaque disks. */
    this.isTested = this.engine === 'paper' || this.engine === 'program';
    this.report = /** @type {import('./report.js').Report | null} */ (shown.report);
    this.completeFrom = ms(run.complete_from_us);
    this.title = /** @type {string} */ (shown.title);
    this.claim = /** @type {string} */ (shown.claim);
    this.source = /** @type {string} */ (shown.source);
    this.numbers = /** @type {string[]} */ (shown.numbers);
    this.captions = shown.captions.map((/** @type {[number, string]} */ [t, text]) => ({ t, text }));
    /** The prefix of a term number, as in “term 3”. */
    this.termName = /** @type {string} */ (shown.term_name);
    /** The verbs that the engine supports; null for all. */
    this.verbs = /** @type {string[] | null} */ (shown.verbs);
    this.switches = /** @type {import('./switches.js').Switch[]} */ (shown.switches);
    /** The name and title of each other scene with the same faults. */
    this.beside = /** @type {[string, string][]} */ (shown.beside);
    this.settings = /** @type {Setting[]} */ (shown.settings);
    const steps = (/** @type {Step[]} */ list) => list.map((step) => ({ ...step, t: ms(step.t) }));
    this.script = steps(shown.script);
    this.added = steps(shown.added);
    this.machines = /** @type {number} */ (run.machines);
    this.length = ms(run.length_us);
    this.hash = /** @type {string} */ (run.hash);
    this.isCutShort = /** @type {boolean} */ (run.is_cut_short);
    this.facts = /** @type {{text: string, holds: boolean}[]} */ (run.facts);
    this.verdict = run.verdict && { ...run.verdict, t: ms(run.verdict.t) };
    /** @type {Moment[]} */
    this.moments = run.moments.map((/** @type {Moment} */ moment) => ({ ...moment, t: ms(moment.t) }));
    if (this.verdict) {
      const { t, machine, checker } = this.verdict;
      this.moments.splice(lastUntil(this.moments, t) + 1, 0, { t, m: machine, kind: 'violation', text: `A rule is broken: ${checker}` });
    }
    this.entries = new Map(run.entries.map((/** @type {any[]} */ [index, term, text]) => [`${index}@${term}`, text]));
    /** @type {Request[]} */
    this.requests = run.requests.map((/** @type {any} */ it) => ({
      ...it, asked: ms(it.asked_us), received: orNever(it.received_us), answered: orNever(it.answered_us), known: orNever(it.known_us),
    }));
    this.tracks = unroll(run.states, this.machines);
    this.links = run.links.map((/** @type {any[]} */ [t, from, to, isCut]) => ({ t: ms(t), from, to, isCut }));
    this.flights = flightsOf(run.flights);
    this.slices = sliced(this.flights, this.length);
    this.lively = livelyTimes(this);
  }

  /**
   * Returns the state of a member at time `t`.
   * @param {number} machine
   * @param {number} t
   * @returns {State}
   */
  stateAt(machine, t) {
    const track = this.tracks[machine];
    return track[lastUntil(track, t)]?.state ?? NOTHING;
  }

  /**
   * Returns the messages that are in flight at time `t`.
   * @param {number} t
   * @returns {Flight[]}
   */
  flightsAt(t) {
    const slice = this.slices[sliceOf(t, this.length)] ?? [];
    return slice.filter((flight) => flight.left <= t && t < flight.end);
  }

  /**
   * Returns the messages that are in flight at any time between `from` and `to`. If there are more
   * than `MANY`, omits the heartbeats and returns at most the last `MANY` of the rest.
   * @param {number} from
   * @param {number} to
   */
  flightsBetween(from, to) {
    const found = new Set(this.slices.slice(sliceOf(from, this.length), sliceOf(to, this.length) + 1).flat());
    const flights = [...found].filter((flight) => flight.end >= from && flight.left <= to);
    return flights.length > MANY ? flights.filter((flight) => !isRoutine(flight)).slice(-MANY) : flights;
  }

  /**
   * Returns the time of an intervention that the user makes at time `t`. The tester executes a step
   * before the events of its millisecond, and those of the current one are already on the screen.
   * @param {number} t
   */
  stepTime(t) {
    return this.isTested ? Math.floor(t) + 1 : Math.round(t * 1000) / 1000;
  }

  /**
   * Returns the arguments with which `drop` and `hold` name a message that is not lost, and the
   * time nearest to `t` at which it is in flight.
   * @param {Flight} flight
   * @param {number} t
   */
  target({ journey }, t) {
    // Stay after the earlier interventions on this link, whose numbers would otherwise shift.
    const earlier = [...this.script, ...this.added].filter((step) => step.text.includes(`${journey.link} `) && step.t <= journey.last / 1000);
    const at = Math.min(Math.max(this.stepTime(Math.max(t, journey.first / 1000)), ...earlier.map((step) => step.t)), journey.last / 1000);
    const us = Math.round(at * 1000);
    const inFlight = new Set(this.flights.map((flight) => flight.journey).filter(({ link, first, last }) => link === journey.link && first <= us && us <= last));
    return { at, words: `${journey.link} ${[...inFlight].indexOf(journey) + 1}` };
  }

  /**
   * Returns the directed links that are cut at time `t`, as strings of the form `from>to`.
   * @param {number} t
   */
  cutsAt(t) {
    const cuts = new Set();
    for (const { t: at, from, to, isCut } of this.links) {
      if (at > t) break;
      if (isCut) cuts.add(`${from}>${to}`);
      else cuts.delete(`${from}>${to}`);
    }
    return cuts;
  }

  /** Returns whether anything other than heartbeats happens around time `t`. @param {number} t */
  isLively(t) {
    const at = lastUntil(this.lively, t);
    return at >= 0 && t < this.lively[at].end;
  }

  /**
   * Returns the label of the log entry with this index and term, or an empty string.
   * @param {number} index
   * @param {number} term
   */
  entry(index, term) {
    return this.entries.get(`${index}@${term}`) ?? '';
  }
}

/**
 * Returns the term of the entry at `index` in a member's log, or 0 if the log does not have it.
 * @param {State} state
 * @param {number} index
 */
export function termAt(state, index) {
  if (index <= state.start || index > state.last) return 0;
  let found = 0;
  for (const [first, term] of state.terms) {
    if (first > index) break;
    found = term;
  }
  return found;
}

/**
 * Expands the recorded changes, which contain only the changed fields, into a list of complete
 * states for each machine.
 * @param {any[]} changes
 * @param {number} machines
 */
function unroll(changes, machines) {
  /** @type {{t: number, state: State}[][]} */
  const tracks = Array.from({ length: machines }, () => []);
  for (const { t, m, ...change } of changes) {
    const track = tracks[m];
    if (change.timer) change.timer = change.timer.map((/** @type {number} */ us) => us / 1000);
    const state = { ...(track.at(-1)?.state ?? NOTHING), ...change };
    track.push({ t: t / 1000, state });
  }
  return tracks;
}

/**
 * Converts the recorded messages. A lost message has no arrival time, so it ends after the median
 * delay.
 * @param {any[][]} rows
 * @returns {Flight[]}
 */
function flightsOf(rows) {
  const delays = rows.filter(([, arrives]) => arrives).map(([left, arrives]) => arrives - left);
  const usual = delays.sort((one, other) => one - other)[delays.length >> 1] ?? 10_000;
  return rows.flatMap(([sent, arrives, from, to, kind, term, text, { name, relay, dropped_us: dropped = 0 } = /** @type {any} */ ({})]) => {
    const journey = { link: `n${from + 1}>n${to + 1}`, first: sent + 1, last: arrives || dropped - 1 };
    const flight = { left: sent / 1000, end: (arrives || Math.max(sent + usual, dropped)) / 1000, isLost: !arrives, journey, from, to, kind, name, term, text };
    const halfway = (flight.left + flight.end) / 2;
    return relay === undefined ? [flight] : [{ ...flight, to: relay, end: halfway, isLost: false }, { ...flight, from: relay, left: halfway }];
  });
}

/**
 * Returns the number of the slice that contains time `t`, in a run of this length.
 * @param {number} t
 * @param {number} length
 */
function sliceOf(t, length) {
  return Math.floor(Math.max(0, Math.min(t, length)) / Math.max(MIN_SLICE, length / SLICES));
}

/**
 * Returns, for each time slice, the messages that are in flight during it.
 * @param {Flight[]} flights
 * @param {number} length
 */
function sliced(flights, length) {
  /** @type {Flight[][]} */
  const slices = [];
  for (const flight of flights) {
    for (let at = sliceOf(flight.left, length); at <= sliceOf(flight.end, length); at++) (slices[at] ??= []).push(flight);
  }
  return slices;
}

/**
 * Returns the sorted, disjoint intervals in which anything other than heartbeats happens, with a
 * small margin on both sides.
 * @param {Recording} run
 */
function livelyTimes(run) {
  const spans = run.flights.filter((flight) => !isRoutine(flight)).map(({ left, end }) => [left, end]);
  for (const { asked, known } of run.requests) spans.push([asked, Math.min(known, asked + 50)]);
  for (const { t } of run.moments) spans.push([t, t]);
  spans.sort(([one], [other]) => one - other);
  /** @type {{t: number, end: number}[]} */
  const merged = [];
  const [before, after] = [6, 12];
  for (const [from, to] of spans) {
    const last = merged.at(-1);
    if (last && from - before <= last.end) last.end = Math.max(last.end, to + after);
    else merged.push({ t: from - before, end: to + after });
  }
  return merged;
}
