// The symbol for each kind of message on the ring. Entries are squares, as in the logs, and vote
// requests are circles. Responses are hollow, and most have a tick or a cross.

import { svg } from './dom.js';

/** The shapes of each kind of request. @type {Record<string, () => SVGElement[]>} */
const QUESTIONS = {
  AppendEntries: () => [svg('rect', { x: -7, y: -7, width: 14, height: 14, rx: 3, class: 'full' })],
  Heartbeat: () => [svg('circle', { r: 3.2, class: 'full' })],
  Commit: () => [svg('path', { d: 'M0-5 5 0 0 5-5 0Z', class: 'full' })],
  PreVote: () => [svg('circle', { r: 9, class: 'hollow dashed' }), letter('?')],
  RequestVote: () => [svg('circle', { r: 9, class: 'full' }), letter('?', 'on')],
  InstallSnapshot: () => [svg('rect', { x: -11, y: -8, width: 22, height: 16, rx: 3, class: 'full' }), letter('S', 'on')],
  TimeoutNow: () => [svg('circle', { r: 9, class: 'full' }), letter('!', 'on')],
  ReadIndex: () => [svg('circle', { r: 8, class: 'hollow' }), letter('r')],
  DurableNotice: () => [svg('path', { d: 'M0-5 5 0 0 5-5 0Z', class: 'hollow' })],
  TermCheck: () => [svg('circle', { r: 8, class: 'hollow' }), letter('t')],
  Forward: () => [svg('path', { d: 'M-7-6 7 0-7 6Z', class: 'hollow' })],
  ChangeMembers: () => [svg('path', { d: 'M-7-6 7 0-7 6Z', class: 'full' })],
};

/** @param {string} text @param {string} [more] */
const letter = (text, more = '') => svg('text', { y: 4, class: `sign ${more}` }, text);

/**
 * Returns the shapes for a message of a protocol other than Raft: a circle with its initial.
 * @param {string} kind
 */
const named = (kind) => [svg('circle', { r: 9, class: 'full' }), letter(kind[0], 'on')];

/** Returns the symbol for a kind of message, centred on the origin. @param {string} kind */
export function glyph(kind) {
  const [question, answer] = kind.split(' ');
  const about = (QUESTIONS[question] ?? (() => named(question)))();
  if (!answer) return svg('g', {}, ...about);
  if (question === 'Heartbeat') return svg('g', {}, svg('circle', { r: 2.8, class: 'hollow' }));
  const shape = question === 'AppendEntries' ? svg('rect', { x: -6.5, y: -6.5, width: 13, height: 13, rx: 3, class: 'hollow' }) : svg('circle', { r: 8, class: 'hollow' });
  if (answer === 'reply') return svg('g', {}, shape);
  const mark = answer === 'yes' ? 'M-3.2.4-1 2.8 3.4-2.6' : 'M-2.7-2.7 2.7 2.7M2.7-2.7-2.7 2.7';
  return svg('g', {}, shape, svg('path', { d: mark, class: 'mark' }));
}
