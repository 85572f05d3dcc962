// The guided tours. Each has a goal, and consists of steps of a few sentences. A step may have a
// task: the page detects when it is done, and can perform it for the user.
//
// To add a tour, add it to this table, as docs/internals/laboratory.md describes.

/**
 * @typedef {import('./now.js').Now} Now
 *
 * @typedef {object} Step One step of a tour.
 * @property {string} text The explanation that the step shows.
 * @property {string} [open] The run that the step opens, as URL parameters: scene, settings and
 *   time.
 * @property {string} [task] The instruction for the user.
 * @property {(now: Now) => boolean} [done] Returns whether the task is done.
 * @property {string[]} [moves] The interventions that perform the task, at the current time. A task
 *   without `moves` and `set` only needs time to pass.
 * @property {string} [set] The settings that perform the task.
 *
 * @typedef {{name: string, title: string, steps: Step[]}} Tour
 */

/** @type {Tour[]} */
export const TOURS = [
  {
    name: 'one-link-cut',
    title: 'Elect a leader with one link cut',
    steps: [
      {
        open: 'scene=bench&set=spares:0&at=100',
        text: 'Three members, and nobody leads. The ring around each is its election timeout: a random time, and the first whose timeout expires requests votes.',
      },
      {
        text: 'n3 will be the first. Make it harder for it: n1 is not to hear it.',
        task: 'Choose the line between n1 and n3, and cut it.',
        done: (now) => now.isCut('n1', 'n3'),
        moves: ['cut n1 n3'],
      },
      {
        text: 'Two votes of three are a majority, and everybody votes for themselves.',
        task: 'Play until somebody leads.',
        done: (now) => now.leader !== '',
      },
      {
        text: 'n3 leads with the vote of n2 alone. But n1 hears nothing from its leader, and its election timeout is running out.',
        task: 'Play until n1 asks for votes, and see what n2 says.',
        done: (now) => now.told('n2 refuses n1'),
      },
      {
        text: 'n2 hears a leader, so it refuses. That is why a member first asks whether it would win: without this question n1 would begin term after term, and each would end the leader’s.',
        task: 'Heal the link.',
        done: (now) => !now.isCut('n1', 'n3') && !now.isCut('n3', 'n1') && now.did('heal'),
        moves: ['heal'],
      },
      { text: 'n1 follows, and nobody was disturbed. One link of three is not enough to stop Raft. Which two are?' },
    ],
  },
  {
    name: 'leader-alone',
    title: 'Make a leader that nobody follows',
    steps: [
      {
        open: 'scene=bench&set=spares:0&at=380',
        text: 'n3 leads. It knows that because the others answer its heartbeats, the small dots.',
      },
      {
        text: 'What if nobody hears it any more?',
        task: 'Choose n3, and isolate it.',
        done: (now) => now.did('cut') && now.isCut('n3', 'n1') && now.isCut('n3', 'n2'),
        moves: ['cut n3'],
      },
      {
        text: 'It still leads, as far as it knows. Would it promise something to a client?',
        task: 'Choose n3, and write a.',
        done: (now) => now.asked('n3', 'put a'),
        moves: ['put n3 a'],
      },
      {
        text: 'The entry is in its log and on its disk, but one of three is no majority. The client waits.',
        task: 'Play until n3 gives up, and another one leads.',
        done: (now) => now.told('n3 no longer leads') && now.leader !== '' && now.leader !== 'n3',
      },
      {
        text: 'Now there is a majority elsewhere, with a log that lacks the entry.',
        task: 'Heal all links, and watch the third entry of n3.',
        done: (now) => now.told('n3 drops its entries'),
        moves: ['heal'],
      },
      { text: 'n3 gives up its entry, for which nobody was told “done”, and asks the new leader to write it. A leader without a majority is only a belief, and does no harm.' },
    ],
  },
  {
    name: 'how-many',
    title: 'Stop a cluster of five, and start it again',
    steps: [
      { open: 'scene=bench&set=members:5,spares:0,length:3000&at=300', text: 'Five members; n5 leads. How many may die before nothing can be written?' },
      {
        text: 'Begin with two that only follow.',
        task: 'Crash n1 and n2, then write a at n3.',
        done: (now) => now.isDown('n1') && now.isDown('n2') && now.answered('put a', 'done'),
        moves: ['crash n1', 'crash n2', 'put n3 a'],
      },
      {
        text: 'Three of five are a majority: it was written as if nothing had happened.',
        task: 'Crash n3 as well, and write b at n4.',
        done: (now) => now.isDown('n3') && now.asked('n4', 'put b'),
        moves: ['crash n3', 'put n4 b'],
      },
      {
        text: 'Two of five cannot know whether the other three are dead or decide without them.',
        task: 'Play until n5 no longer leads.',
        done: (now) => now.told('n5 no longer leads'),
      },
      {
        text: 'It waits, and never guesses.',
        task: 'Start one of the dead, and play until b is written.',
        done: (now) => now.answered('put b', 'done'),
        moves: ['start n1'],
      },
      { text: 'Any three of five will do, and it need not be the same three: two majorities always share a member, and that one remembers.' },
    ],
  },
  {
    name: 'nobody-wins',
    title: 'Hold an election that nobody wins',
    steps: [
      { open: 'scene=first-election&at=100', text: 'A member waits at least 150 ms for a leader, and up to 150 ms longer: how much is drawn by lot. Here n3 is first, and the others vote for it.' },
      {
        text: 'Take the lot away.',
        task: 'Below, in “Timeouts, members and more”, set the random part to 0.',
        done: (now) => now.setting('spread') === 0,
        set: 'spread:0',
      },
      {
        text: 'All time out at the same moment.',
        task: 'Play until each has refused the others.',
        done: (now) => ['n1', 'n2', 'n3'].every((name) => now.told(`${name} refuses`)),
      },
      { text: 'Everybody has voted for themselves: the term ends without a leader, and the next one may end like that, too.' },
      {
        text: 'A little luck is enough to end it.',
        task: 'Set the random part to 20 ms, and play until somebody leads.',
        done: (now) => now.setting('spread') === 20 && now.leader !== '',
        set: 'spread:20',
      },
      { text: 'The paper recommends 150 to 300 ms, and says why in §9.3: the spread must be some times as long as a message takes.' },
    ],
  },
  {
    name: 'read-the-past',
    title: 'Read the past',
    steps: [
      { open: 'scene=bench&set=spares:0&do=350+put+n3+a&at=420', text: 'n3 leads, and a=1 is written everywhere. Can a client still read something older than what another one has written?' },
      {
        text: 'First hide the leader from the others.',
        task: 'Isolate n3, and play until another one leads.',
        done: (now) => now.isCut('n3', 'n1') && now.leader !== '' && now.leader !== 'n3',
        moves: ['cut n3'],
      },
      {
        text: 'The new leader knows nothing of a client that still talks with n3.',
        task: 'Write a at n1, until the client is told “done”.',
        done: (now) => now.answered('put a=2', 'done'),
        moves: ['put n1 a'],
      },
      {
        text: 'n3 has missed that. Ask it, and let it answer from what it has.',
        task: 'Choose n3, and make a stale read of a.',
        done: (now) => now.answered('peek a', 'a=1'),
        moves: ['peek n3 a'],
      },
      {
        text: 'That was the past. Tenure answers so only if a client wants it (etcdctl get --consistency=s). Now ask n3 as usual.',
        task: 'Read a at n3; then heal all links, and play until it answers.',
        done: (now) => now.answered('get a', 'a=2'),
        moves: ['get n3 a', '+100 heal'],
      },
      { text: 'A linearizable read first asks a leader up to where it must see, and the leader asks a majority whether it still leads. So it waited, and did not lie.' },
    ],
  },
  {
    name: 'replace-the-leader',
    title: 'Replace the leader, and lose nothing',
    steps: [
      {
        open: 'scene=bench&at=400',
        text: 'n3 leads n1 and n2, and n4 is an empty machine. The line that begins with “etcdctl” takes its commands, as a real cluster does.',
        task: 'Type “put a red”, and play until it is done.',
        done: (now) => now.answered('put a=red', 'done'),
        moves: ['put n1 a red'],
      },
      {
        text: 'The new member comes first, and the old one goes last.',
        task: 'Type “member add n4”, and play until n4 counts.',
        done: (now) => now.members === 'n1 n2 n3 n4',
        moves: ['add n1 n4'],
      },
      { text: 'n4 got the log first, and a vote only then. In between, a majority of the old members and one of the new ones were needed: so there is no moment at which two groups could decide without each other.' },
      {
        text: 'Now the leader itself.',
        task: 'Type “member remove n3”, and play until another one leads.',
        done: (now) => now.members === 'n1 n2 n4' && now.leader !== 'n3',
        moves: ['remove n1 n3'],
      },
      {
        text: 'n3 led until its own removal was committed, and then told another one to begin at once. Nobody had to wait for a timeout.',
        task: 'Type “get a”, and play until it is answered.',
        done: (now) => now.answered('get a', 'a=red'),
        moves: ['get n1 a'],
      },
      { text: 'Two of the three members are still the old ones; one more exchange, and none of the first machines would be needed. The data stays.' },
    ],
  },
  {
    name: 'lose-a-write',
    title: 'Lose an acknowledged write: first you cannot, then you do',
    steps: [
      {
        open: 'scene=bench&set=spares:0&at=380',
        text: 'n3 leads. Whoever is told “done” relies on it.',
        task: 'Write a at n3, until the client is told “done”.',
        done: (now) => now.answered('put a', 'done'),
        moves: ['put n3 a'],
      },
      {
        text: 'Now take away the member that promised it.',
        task: 'Give n3 a power failure, and play until another one leads.',
        done: (now) => now.isDown('n3') && now.leader !== '',
        moves: ['power n3'],
      },
      {
        text: 'Is it gone?',
        task: 'Read a at n1.',
        done: (now) => now.answered('get a', 'a=1'),
        moves: ['get n1 a'],
      },
      { text: 'It was on a majority of disks before the client was told, and only who has all that a majority has can be elected. Try to break that: power, links, pauses, in any order. A checker watches every run.' },
      {
        open: 'scene=paper-sandbox&set=length:600&do=20+timeout+n1,80+cut+n3,100+put+n1+a,170+crash+n1,170+heal,180+timeout+n3&at=195',
        text: 'In the paper’s Raft you can take that rule away. Here n1 acknowledged a=1 and crashed. n3 missed the write, and requests votes. n2 refuses, because its own log is more up to date.',
      },
      {
        text: 'Remove this election restriction (§5.4.1).',
        task: 'Under “Break a rule”, switch on “Vote without comparing logs”, and play until a checker objects.',
        done: (now) => now.hasVerdict,
        set: 'vote-for-any-log:1',
      },
      { text: 'n3 leads with an empty log, so its first entry will replace the acknowledged write. That violates Leader Completeness. One rule made the difference.' },
    ],
  },
];
