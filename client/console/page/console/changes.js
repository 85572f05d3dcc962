// Dialogs for membership changes and leadership transfers. Each explains the effect of its change.
// The page does not check whether a change is safe: the members reject unsafe ones.

import { html } from '../dom.js';
import { call } from './api.js';
import { hex, of } from './bytes.js';
import { ask } from './dialog.js';

/**
 * @typedef {import('./cluster.js').Cluster} Cluster
 * @typedef {import('./cluster.js').Member} Member
 */

/**
 * Returns a phrase that says how many failures a cluster with this number of voters tolerates.
 * @param {number} voters
 */
function bears(voters) {
  const spare = Math.ceil(voters / 2) - 1;
  return `${of(voters, 'voter')}, and goes on while ${spare === 0 ? (voters === 1 ? 'it runs' : 'all of them run') : `no more than ${spare} ${spare === 1 ? 'is' : 'are'} down`}`;
}

/** @param {Member} member */
const isPromotable = (member) => member.isLearner && !member.isReadReplica;

/** @param {string} text */
const p = (text) => html('p', {}, text);

/**
 * Returns the label and the handler of each action that is currently available for a member.
 * @param {Cluster} cluster
 * @param {Member} member
 * @returns {[string, () => void][]}
 */
export function choicesFor(cluster, member) {
  const { leader } = cluster;
  if (!leader) return [];
  /** @type {[string, () => void][]} */
  const choices = [];
  if (isPromotable(member)) choices.push(['Promote…', () => promote(cluster, member)]);
  if (!member.isLearner && member !== leader && member.isUp) choices.push(['Make it the leader…', () => lead(cluster, leader, member)]);
  if (!member.isLearner && cluster.members.length > 1) choices.push(['Replace…', () => replace(cluster, member)]);
  if (cluster.members.length > 1) choices.push(['Remove…', () => remove(cluster, member)]);
  return choices;
}

/**
 * Opens the dialog that transfers leadership to `member`.
 * @param {Cluster} cluster
 * @param {Member} leader
 * @param {Member} member
 */
function lead(cluster, leader, member) {
  ask({
    title: `Make ${member.name} the leader?`,
    about: [p(`${leader.name} sends ${member.name} what it lacks, and then hands over. Writes wait for a moment; none is lost.`)],
    action: 'Hand over',
    act: async () => {
      await call(leader.places[0], '/v3/maintenance/transfer-leadership', { targetID: member.id });
      return `${member.name} leads.`;
    },
  });
}

/** Opens the dialog that promotes a learner. @param {Cluster} cluster @param {Member} member */
function promote(cluster, member) {
  ask({
    title: `Promote ${member.name}?`,
    about: [p(`It gets a vote. The cluster then has ${bears(cluster.voters.length + 1)}. This is refused while ${member.name} has not caught up.`)],
    action: 'Promote',
    act: async () => {
      await call(cluster.at, '/v3/cluster/member/promote', { ID: member.id });
      await cluster.list();
      return `${member.name} votes.`;
    },
  });
}

/** Opens the dialog that removes a member. @param {Cluster} cluster @param {Member} member */
function remove(cluster, member) {
  const voters = cluster.voters.length - (member.isLearner ? 0 : 1);
  ask({
    title: `Remove ${member.name}?`,
    about: [
      p(`${member.name} stops serving, for good: with its data it cannot come back.${member === cluster.leader ? ' It leads now, so another member takes over.' : ''}`),
      p(`The cluster then has ${bears(voters)}.`),
    ],
    action: `Remove ${member.name}`,
    isGrave: true,
    act: async () => {
      await call(cluster.at, '/v3/cluster/member/remove', { ID: member.id });
      await cluster.list();
      return `${member.name} is no member any more.`;
    },
  });
}

/**
 * Opens the dialog that replaces `old` with a running learner. If there is none, the dialog offers
 * to add one.
 * @param {Cluster} cluster
 * @param {Member} old
 */
function replace(cluster, old) {
  const learners = cluster.members.filter((member) => isPromotable(member) && member.isUp);
  if (!learners.length) {
    ask({
      title: `Replace ${old.name}?`,
      about: [p('First add the new member as a learner, start it, and let it catch up. Then it can take the place of this one.')],
      action: 'Add a learner…',
      act: async () => {
        askToAdd(cluster, true);
        return '';
      },
    });
    return;
  }
  const options = learners.map((member) => html('option', { value: member.id }, member.name));
  const how = cluster.isTenure ? 'In one step, the new member gets the vote of the old one' : 'etcd does this in two steps: the new member gets a vote, and then the old one is removed';
  ask({
    title: `Replace ${old.name}?`,
    about: [html('label', {}, 'By ', html('select', { name: 'id' }, ...options)), p(`${how}. ${old.name} stops serving, for good. This is refused while the new member has not caught up.`)],
    action: `Replace ${old.name}`,
    isGrave: true,
    act: async (form) => {
      const ID = String(form.get('id'));
      await call(cluster.at, '/v3/cluster/member/promote', { ID }, cluster.isTenure ? { 'grpc-metadata-tenure-replaces': hex(old.id) } : {});
      if (!cluster.isTenure) await call(cluster.at, '/v3/cluster/member/remove', { ID: old.id });
      await cluster.list();
      return `${old.name} was replaced.`;
    },
  });
}

/** Opens the dialog that adds a member. @param {Cluster} cluster @param {boolean} [isLearner] */
export function askToAdd(cluster, isLearner = false) {
  ask({
    title: 'Add a member?',
    about: [
      html('label', {}, 'Its name', html('input', { name: 'name', required: true, autocomplete: 'off', spellcheck: 'false' })),
      html('label', {}, 'Its address for the other members', html('input', { name: 'url', type: 'url', required: true, placeholder: 'http://10.0.0.4:2380', autocomplete: 'off' })),
      html('label', { class: 'check' }, html('input', { name: 'learner', type: 'checkbox', checked: isLearner }), 'Only as a learner, which gets all entries and has no vote'),
      p('The cluster expects it from then on. You start it yourself: the settings for that come next.'),
      !cluster.isTenure && p('In etcd, a member that is no learner has a vote at once, even before it runs.'),
    ],
    action: 'Add it',
    act: async (form) => {
      const [name, url] = [String(form.get('name')), String(form.get('url'))];
      const { members } = await call(cluster.at, '/v3/cluster/member/add', { peerURLs: [url], isLearner: form.has('learner') });
      await cluster.list();
      return settings(name, url, members);
    },
  });
}

/**
 * Returns instructions for starting a newly added member, with its environment variables.
 * @param {string} name
 * @param {string} url
 * @param {any[]} members
 */
function settings(name, url, members) {
  const all = members.flatMap((member) => member.peerURLs.map((/** @type {string} */ its) => `${member.name || name}=${its}`));
  const lines = [`ETCD_NAME="${name}"`, `ETCD_INITIAL_CLUSTER="${all.join(',')}"`, `ETCD_INITIAL_ADVERTISE_PEER_URLS="${url}"`, 'ETCD_INITIAL_CLUSTER_STATE="existing"'];
  return html('div', {}, html('h2', {}, `${name} was added`), p('Start it with an empty data directory, its own addresses, and these settings:'), html('pre', {}, lines.join('\n')));
}
