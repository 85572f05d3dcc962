// A recording, unrolled so that every moment is there at once. Times are in milliseconds here.

/**
 * @typedef {object} State What can be seen of a member. Numbers are 0 where there is none.
 * @property {number} id
 * @property {string} [name] What it is called, if not after its id.
 * @property {'down' | 'up' | 'paused'} health
 * @property {'follower' | 'precandidate' | 'candidate' | 'leader'} role
 * @property {string} does The role in the words of another protocol than Raft.
 * @property {number} term
 * @property {number} vote
 * @property {number} leader
 * @property {[number, number]} timer When the election timer was set, and when it runs out.
 * @property {number} start The entry before the log.
 * @property {[number, number][]} terms Where each term begins in the log.
 * @property {number} last
 * @property {number} durable
 * @property {number} commit
 * @property {number} applied
 * @property {string} members
 * @property {string[]} texts What its entries contain, if that is not the same for all members.
 *
 * @typedef {object} Flight A message. `end` is its arrival, or when it vanishes.
 * @property {number} left
 * @property {number} end
 * @property {boolean} isLost
 * @property {number} from
 * @property {number} to
 * @property {string} kind
 * @property {number} term
 * @property {string} text
 *
 * @typedef {object} Request A client's request. Times are Infinity for what did not happen.
 * @property {number} id
 * @property {string} text
 * @property {number} machine
 * @property {number} asked
 * @property {number} received
 * @property {number} answered
 * @property {number} known
 * @property {string} response
 *
 * @typedef {{t: number, m: number | null, kind: string, text: string}} Moment
 * @typedef {{t: number, text: string}} Step
 * @typedef {{name: string, about: string, least: number, most: number, usual: number, value: number}} Setting
 */

/** @type {State} */
const NOTHING = {
  id: 0, health: 'down', role: 'follower', does: '', term: 0, vote: 0, leader: 0, timer: [0, 0],
  start: 0, terms: [], last: 0, durable: 0, commit: 0, applied: 0, members: '', texts: [],
};
/** Flights are found by slices of time. */
const SLICES = 4096;
/** More messages cannot be told apart in a picture. */
const MANY = 2500;
/** What happens all the time. */
const isRoutine = (/** @type {Flight} */ flight) => flight.kind.startsWith('Heartbeat');

/**
 * The position of the last element that is not after `t`; -1 if there is none.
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
  /** @param {any} shown What the server sends: see docs/internals/laboratory.md. */
  constructor(shown) {
    const { run } = shown;
    const ms = (/** @type {number} */ us) => us / 1000;
    const orNever = (/** @type {number} */ us) => (us ? us / 1000 : Infinity);
    this.title = /** @type {string} */ (shown.title);
    this.claim = /** @type {string} */ (shown.claim);
    this.source = /** @type {string} */ (shown.source);
    this.numbers = /** @type {string[]} */ (shown.numbers);
    this.captions = shown.captions.map((/** @type {[number, string]} */ [t, text]) => ({ t, text }));
    /** What stands before the number of a term, as in “term 3”. */
    this.termName = /** @type {string} */ (shown.term_name);
    /** Interventions that this scene does not know. */
    this.unknown = /** @type {string[]} */ (shown.unknown);
    /** Scenes with the same faults: name and title. */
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
   * @param {number} machine
   * @param {number} t
   * @returns {State}
   */
  stateAt(machine, t) {
    const track = this.tracks[machine];
    return track[lastUntil(track, t)]?.state ?? NOTHING;
  }

  /**
   * The messages on their way.
   * @param {number} t
   * @returns {Flight[]}
   */
  flightsAt(t) {
    const slice = this.slices[Math.floor((t / this.length) * SLICES)] ?? [];
    return slice.filter((flight) => flight.left <= t && t < flight.end);
  }

  /**
   * The messages that are on their way at any time between these.
   * @param {number} from
   * @param {number} to
   */
  flightsBetween(from, to) {
    const place = (/** @type {number} */ t) => Math.max(0, Math.min(SLICES, Math.floor((t / this.length) * SLICES)));
    const found = new Set(this.slices.slice(place(from), place(to) + 1).flat());
    const flights = [...found].filter((flight) => flight.end >= from && flight.left <= to);
    return flights.length > MANY ? flights.filter((flight) => !isRoutine(flight)).slice(-MANY) : flights;
  }

  /**
   * The links that are cut, as `from>to`.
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

  /** Whether something happens at `t` besides heartbeats. @param {number} t */
  isLively(t) {
    const at = lastUntil(this.lively, t);
    return at >= 0 && t < this.lively[at].end;
  }

  /** What an entry contains. @param {number} index @param {number} term */
  entry(index, term) {
    return this.entries.get(`${index}@${term}`) ?? '';
  }
}

/** A member's term in words. @param {Recording} run @param {State} state */
export function termOf(run, { term, does }) {
  return run.termName && (term || !does) ? run.termName + term : '';
}

/** The term of an entry in a member's log; 0 if it is not there. @param {State} state @param {number} index */
export function termAt(state, index) {
  if (index <= state.start || index > state.last) return 0;
  let found = 0;
  for (const [first, term] of state.terms) {
    if (first > index) break;
    found = term;
  }
  return found;
}

/** Each change says what is different: adds what is not. @param {any[]} changes @param {number} machines */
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

/** @param {any[][]} rows @returns {Flight[]} */
function flightsOf(rows) {
  const delays = rows.filter(([, arrives]) => arrives).map(([left, arrives]) => arrives - left);
  const usual = delays.sort((one, other) => one - other)[delays.length >> 1] ?? 10_000;
  return rows.map(([left, arrives, from, to, kind, term, text]) => ({
    left: left / 1000, end: (arrives || left + usual) / 1000, isLost: !arrives, from, to, kind, term, text,
  }));
}

/** @param {Flight[]} flights @param {number} length */
function sliced(flights, length) {
  /** @type {Flight[][]} */
  const slices = [];
  for (const flight of flights) {
    const place = (/** @type {number} */ t) => Math.min(SLICES, Math.floor((t / length) * SLICES));
    for (let at = place(flight.left); at <= place(flight.end); at++) (slices[at] ??= []).push(flight);
  }
  return slices;
}

/** When something happens besides heartbeats, with a little time before and after. @param {Recording} run */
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
