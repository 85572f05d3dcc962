// Interprets etcdctl commands for the simulated cluster. A command becomes either interventions, in
// the notation that URLs use, or immediate output from the members' states.

import { roleOf } from './ring.js';

/**
 * @typedef {import('./recording.js').Recording} Recording
 *
 * @typedef {object} Meaning The interpretation of a command.
 * @property {string[]} [steps] The interventions to add. A prefix such as `+60` delays a step by
 *   that many milliseconds.
 * @property {string} [heard] Text in the event that marks completion, for a command that has no
 *   client response.
 * @property {string} [output] The output of a command that completes immediately.
 *
 * @typedef {object} Context The run, the time and the member at which a command is entered.
 * @property {Recording} run
 * @property {number} t
 * @property {number} machine The member that receives the command, counted from 0.
 */

/** Examples of the supported commands, which `help` lists. */
export const COMMANDS = [
  'put a red', 'get a', 'get a --consistency=s', 'del a', 'compaction 2', 'txn ver("a") = "0" put a red', 'lock jobs', 'lease grant 2', 'lease keep-alive 7', 'lease revoke 7',
  'member list', 'member add n4', 'member add n4 --learner', 'member promote n4', 'member remove n2', 'move-leader n2', 'endpoint status', 'endpoint health',
];
const KEY = /^[a-h]$/;
/**
 * The delay between consecutive requests of a command, in milliseconds. It allows time for the
 * previous response to arrive.
 */
const SOON = 80;
/** The TTL of a lock's lease, in seconds. */
const LOCK_S = 5;

/**
 * Interprets a command. Throws an error with a message for the user if the command is invalid.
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

/**
 * Parses a member name such as `n2` into its machine index. Throws if there is no such member.
 * @param {string | undefined} name
 * @param {Recording} run
 */
function memberOf(name, run) {
  const machine = Number(/^n([1-9])$/.exec(name ?? '')?.[1]) - 1;
  if (!(machine < run.machines)) throw new Error(`members are n1 to n${run.machines}`);
  return machine;
}

/**
 * Returns `key` if it is one of the simulated keys, and throws otherwise.
 * @param {string | undefined} key
 */
function keyOf(key) {
  if (!KEY.test(key ?? '')) throw new Error('the keys of this cluster are a to h');
  return key;
}

/** Returns an unused client number for a new lease. @param {Recording} run */
const newClient = (run) => 101 + run.added.filter(({ text }) => text.startsWith('lease ')).length;

/**
 * The interpreter of each command, by the command's name.
 * @type {Record<string, (words: string[], context: Context, flags: string[], command: string) => Meaning>}
 */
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

/**
 * Returns the output of `member list`, from the configuration of the member that receives it.
 * @param {Context} context
 */
function members({ run, t, machine }) {
  const { members, health } = run.stateAt(machine, t);
  if (health !== 'up') throw new Error(`n${machine + 1} does not answer`);
  const names = [...new Set(members.match(/n\d/g) ?? [])];
  return table([['NAME', 'STATUS'], ...names.map((name) => [name, roleOf(run.stateAt(Number(name[1]) - 1, t))])]);
}

/** Formats rows as text with aligned columns. @param {string[][]} rows */
function table(rows) {
  const widths = rows[0].map((_, at) => Math.max(...rows.map((row) => (row[at] ?? '').length)));
  return rows.map((row) => row.map((cell, at) => cell.padEnd(widths[at])).join('  ').trimEnd()).join('\n');
}
