// The commands of etcdctl, for the simulated cluster: each becomes interventions in the notation of
// links, or a table of what the members know.

import { roleOf } from './ring.js';

/**
 * @typedef {import('./recording.js').Recording} Recording
 *
 * @typedef {object} Meaning
 * @property {string[]} [steps] What is done to the cluster; those after `+60` as many milliseconds later.
 * @property {string} [heard] The words that tell that it was done, if no client is answered.
 * @property {string} [output] What is answered at once.
 *
 * @typedef {object} Context
 * @property {Recording} run
 * @property {number} t
 * @property {number} machine The member that is asked.
 */

/** What can be typed, with an example. */
export const COMMANDS = [
  'put a red', 'get a', 'get a --consistency=s', 'del a', 'compaction 2', 'txn ver("a") = "0" put a red', 'lock jobs', 'lease grant 2', 'lease keep-alive 7', 'lease revoke 7',
  'member list', 'member add n4', 'member add n4 --learner', 'member promote n4', 'member remove n2', 'move-leader n2', 'endpoint status', 'endpoint health',
];
const KEY = /^[a-h]$/;
/** A response takes about so long, so that the next question of the same client can follow. */
const SOON = 80;
/** A lock ends so many seconds after its client was last heard. */
const LOCK_S = 5;

/**
 * What a command means at a moment. Throws what is wrong with it.
 * @param {string} command
 * @param {Context} context
 * @returns {Meaning}
 */
export function meaningOf(command, context) {
  const words = (command.match(/"[^"]*"|'[^']*'|[^\s"']+/g) ?? []).map((word) => word.replace(/^(["'])(.*)\1$/, '$2'));
  if (words[0] === 'etcdctl') words.shift();
  const flags = words.filter((word) => word.startsWith('--'));
  const [name, ...rest] = words.filter((word) => !word.startsWith('--'));
  const endpoint = flags.find((flag) => flag.startsWith('--endpoints='))?.slice(12);
  const machine = endpoint === undefined ? context.machine : memberOf(endpoint, context.run);
  const make = name === undefined ? undefined : MEANINGS[name];
  if (!make) throw new Error(name === undefined || name === 'help' ? `Try: ${COMMANDS.join(' · ')}` : `unknown command “${name}”. “help” lists those that are known here.`);
  return make(rest, { ...context, machine }, flags, command);
}

/** @param {string | undefined} name @param {Recording} run */
function memberOf(name, run) {
  const machine = Number(/^n([1-9])$/.exec(name ?? '')?.[1]) - 1;
  if (!(machine < run.machines)) throw new Error(`members are n1 to n${run.machines}`);
  return machine;
}

/** @param {string | undefined} key */
function keyOf(key) {
  if (!KEY.test(key ?? '')) throw new Error('the keys of this cluster are a to h');
  return key;
}

/** A client needs a number that no other one has. @param {Recording} run */
const newClient = (run) => 101 + run.added.filter(({ text }) => text.startsWith('lease ')).length;

/** @type {Record<string, (words: string[], context: Context, flags: string[], command: string) => Meaning>} */
const MEANINGS = {
  put([key, value], { machine }) {
    if (value === undefined) throw new Error('put needs a key and a value');
    return { steps: [`put n${machine + 1} ${keyOf(key)} ${value}`] };
  },
  get([key], { machine }, flags) {
    return { steps: [`${flags.includes('--consistency=s') ? 'peek' : 'get'} n${machine + 1} ${keyOf(key)}`] };
  },
  del: ([key], { machine }) => ({ steps: [`delete n${machine + 1} ${keyOf(key)}`] }),
  compaction: ([revision = ''], { machine }) => ({ steps: [`compact n${machine + 1} ${revision}`] }),
  txn(_, { machine, run }, __, command) {
    const parts = /\b(ver|version|mod|create|val|value)\("?([a-h])"?\)\s*(=|!=|<|>)\s*"?([\w.-]+)"?\W+put\s+([a-h])\s+"?([\w.-]+)"?/.exec(command);
    if (!parts || parts[2] !== parts[5]) throw new Error('here a txn compares one key and then writes it: txn ver("a") = "0" put a red');
    const [, what, key, relation, given, , value] = parts;
    const side = { version: 'ver', value: 'val' }[what] ?? what;
    const writer = run.requests.find(({ text }) => text === `put ${key}=${given}`);
    const number = side === 'val' && writer ? writer.id + 1 : given;
    return { steps: [`swap n${machine + 1} ${key} ${side}${relation}${number} ${value}`] };
  },
  lock(_, { machine, run }) {
    const [name, client] = [`n${machine + 1}`, newClient(run)];
    return { steps: [`lease ${name} ${client} ${LOCK_S}`, `+${SOON} claim ${name} ${client}`, `+${2 * SOON} look ${name} ${client}`] };
  },
  lease([what, id], { machine, run }) {
    const name = `n${machine + 1}`;
    const verb = { grant: 'lease', 'keep-alive': 'renew', revoke: 'revoke' }[what];
    if (!verb || !Number(id)) throw new Error('lease grant SECONDS, lease keep-alive ID or lease revoke ID');
    return { steps: [verb === 'lease' ? `lease ${name} ${newClient(run)} ${id}` : `${verb} ${name} ${id}`] };
  },
  member([what, id], context, flags) {
    const { machine, run } = context;
    if (what === 'list') return { output: members(context) };
    const other = `n${memberOf(id, run) + 1}`;
    if (!['add', 'promote', 'remove'].includes(what)) throw new Error('member list, or member add, promote or remove NAME');
    const verb = what === 'add' && flags.includes('--learner') ? 'learner' : what;
    return { steps: [`${verb} n${machine + 1} ${other}`], heard: 'now counts' };
  },
  'move-leader'([id], { run, t }) {
    const target = `n${memberOf(id, run) + 1}`;
    const leader = run.tracks.findIndex((_, machine) => run.stateAt(machine, t).role === 'leader');
    if (leader < 0) throw new Error('nobody leads');
    return { steps: [`transfer n${leader + 1} ${target}`], heard: `${target} leads` };
  },
  endpoint([what], { run, t }) {
    const states = run.tracks.map((_, machine) => ({ name: `n${machine + 1}`, state: run.stateAt(machine, t) }));
    const isUp = (/** @type {import('./recording.js').State} */ state) => state.health === 'up';
    if (what === 'health') {
      return { output: states.map(({ name, state }) => `${name} is ${isUp(state) && state.leader ? 'healthy' : 'unhealthy'}`).join('\n') };
    }
    if (what !== 'status') throw new Error('endpoint status or endpoint health');
    const rows = states.map(({ name, state }) => (isUp(state) ? [name, String(state.role === 'leader'), String(state.term), String(state.last), String(state.applied)] : [name, 'no answer']));
    return { output: table([['ENDPOINT', 'IS LEADER', 'TERM', 'INDEX', 'APPLIED'], ...rows]) };
  },
};

/** What the asked member knows. @param {Context} context */
function members({ run, t, machine }) {
  const { members, health } = run.stateAt(machine, t);
  if (health !== 'up') throw new Error(`n${machine + 1} does not answer`);
  const names = [...new Set(members.match(/n\d/g) ?? [])];
  return table([['NAME', 'STATUS'], ...names.map((name) => [name, roleOf(run.stateAt(Number(name[1]) - 1, t))])]);
}

/** @param {string[][]} rows */
function table(rows) {
  const widths = rows[0].map((_, at) => Math.max(...rows.map((row) => (row[at] ?? '').length)));
  return rows.map((row) => row.map((cell, at) => cell.padEnd(widths[at])).join('  ').trimEnd()).join('\n');
}
