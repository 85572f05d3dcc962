// A node for `tenure lab test` whose output is hard to display. The argument selects the way.

import { createInterface } from 'node:readline';

const MARKUP = '</script><img src=x class=injected><!--';
const mode = process.argv[2];

for await (const line of createInterface({ input: process.stdin })) {
  const { src, dest: me, now, body } = JSON.parse(line);
  const lines = [];
  const send = (dest, body) => lines.push(JSON.stringify({ src: me, dest, body }));
  const isInit = body.type === 'init';
  if (isInit) send(src, { type: 'init_ok', in_reply_to: 1, lockstep: 1, election_timeout: 300 });
  let state;
  if (mode === 'markup') {
    console.error(`${me} says ${MARKUP}`);
    for (const type of [MARKUP, '__proto__', 'constructor', '']) send('n2', { type, [MARKUP]: MARKUP });
    state = { role: 'follower', term: 1, log: [{ term: 1, command: MARKUP }] };
    if (!isInit) lines.push(MARKUP);
  } else if (mode === 'huge') {
    const log = Array.from({ length: 4000 }, (_, at) => ({ term: 1e18 + at * 1024, command: '<'.repeat(100) }));
    state = me === 'n1' ? { role: 'leader', term: 1e19, snapshot_index: 4e9, log, next_index: { n2: 1e19, n99: 1 } } : undefined;
    send('n2', { type: 'é'.repeat(1 << 19), text: '<'.repeat(1 << 20) });
  } else if (mode === 'learner') {
    // n3 has lost the learner n2 from its configuration.
    state = { role: 'follower', term: 1, configuration: { voters: ['n1'], learners: me === 'n3' && !isInit ? [] : ['n2'] } };
  } else if (mode === 'snapshot') {
    // The snapshot of n2 contradicts a committed entry that is far from the end of the logs.
    const log = Array.from({ length: 60 }, (_, command) => ({ term: 1, command }));
    state = { role: 'follower', term: 2, log, commit_index: isInit ? 0 : 20 };
    if (me === 'n2' && !isInit) state = { ...state, log: [], snapshot_index: 20, snapshot_term: 2 };
  } else if (mode === 'flood') {
    for (let count = 0; count < 900; count++) send('n2', { type: 'ping', text: '<'.repeat(20) });
  }
  send('lab', { type: 'idle', wake: now + 5, state });
  console.log(lines.join('\n'));
}
