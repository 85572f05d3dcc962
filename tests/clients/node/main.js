// A client of etcd in JavaScript: etcd3. Leaders are killed meanwhile.

import assert from 'node:assert/strict';
import { EventEmitter, on, once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';

import { Etcd3, EtcdInvalidAuthTokenError, EtcdLockFailedError, GRPCDeadlineExceededError, GRPCUnavailableError } from 'etcd3';

const WRITERS = 8;
// How many changes a writer makes, and how often a contender gets the lock, before a leader is
// killed and after it.
const ROUNDS = 50;
const TTL = 5;
// etcd3 1.1.2 sometimes loses a request before a member gets it. Without a time limit it would wait
// forever.
const TIME_LIMIT_MS = 3000;

const endpoints = process.argv[2].split(',');
const answers = createInterface(process.stdin)[Symbol.asyncIterator]();
const secure = process.env.SUITE_CA && {
  credentials: { rootCertificate: readFileSync(process.env.SUITE_CA) },
  auth: { username: process.env.SUITE_USER, password: process.env.SUITE_PASSWORD },
};
const connect = (hosts) =>
  new Etcd3({
    hosts: secure ? [hosts].flat().map((host) => `https://${host}`) : hosts,
    defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + TIME_LIMIT_MS }),
    ...secure,
  });
const client = connect(endpoints);

// Returns when the leader has been killed and started again. It may not serve yet.
async function killLeader() {
  console.log('kill');
  assert.equal((await answers.next()).value, 'killed');
}

// Repeats an operation that may fail because a leader was killed. It must be one that can be
// repeated.
async function retry(operation) {
  for (;;) {
    try {
      return await operation();
    } catch (error) {
      // etcd3 does not ask a member for a while (it opens a circuit) after some errors.
      const isPassing = [GRPCUnavailableError, GRPCDeadlineExceededError].some((kind) => error instanceof kind);
      // After a change of roles, etcd3 logs in again only when its JWT has expired.
      const isOldToken = error.message.includes('revision of auth store is old');
      if (!isPassing && !isOldToken && !error.isBrokenCircuitError) {
        throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, 10));
    }
  }
}

async function checkKeys() {
  const first = await client.put('keys/a').value('1');
  const second = await client.put('keys/a').value('2').getPrevious();
  assert.equal(second.value.toString(), '1');

  const answer = await client
    .if('keys/a', 'Value', '==', '2')
    .and('keys/b', 'Version', '==', 0)
    .then(client.put('keys/b').value('3'), client.get('keys/b'))
    .else(client.get('keys/a'))
    .commit();
  assert(answer.succeeded);
  assert.equal(answer.responses[1].response_range.kvs[0].value.toString(), '3');

  assert.deepEqual(await client.getAll().prefix('keys/').strings(), { 'keys/a': '2', 'keys/b': '3' });
  assert.equal(await client.get('keys/a').revision(first.header.revision).string(), '1');
  assert.equal((await client.delete().prefix('keys/')).deleted, '2');
  assert.equal(await client.get('keys/a').string(), null);
}

// Puts a key that does not exist. If an attempt was executed but not answered, the next one changes
// nothing.
function writeOnce(key) {
  return retry(() => client.if(key, 'Create', '==', 0).then(client.put(key).value('')).commit());
}

// Resolves when the watcher has seen the last change, to how many changes of each writer it has
// seen.
function watchToEnd(watcher) {
  return new Promise((resolve, reject) => {
    const seen = Array(WRITERS).fill(0);
    let revision = 0;
    watcher.on('error', reject);
    watcher.on('put', (change) => {
      const [, writer, number] = change.key.toString().split('/');
      if (Number(change.mod_revision) <= revision) {
        reject(new Error(`revision ${change.mod_revision} after ${revision}`));
      }
      revision = Number(change.mod_revision);
      if (writer === 'end') {
        resolve(seen);
      } else if (Number(number) !== seen[writer]) {
        reject(new Error(`${change.key} came when ${seen[writer]} was due`));
      } else {
        seen[writer] += 1;
      }
    });
  });
}

// There is a watcher on each member, and one that may use any. Each must see all changes once and
// in order.
async function checkWatches() {
  const clients = [...endpoints, endpoints].map(connect);
  const watchers = await Promise.all(clients.map((each) => each.watch().prefix('watch/').create()));
  const all = Promise.all(watchers.map(watchToEnd));
  const written = Array(WRITERS).fill(0);
  let killed = false;
  let killing;

  async function write(writer) {
    for (let after = 0; after < ROUNDS; after += killed) {
      await writeOnce(`watch/${writer}/${written[writer]}`);
      written[writer] += 1;
      if (writer === 0 && written[0] === ROUNDS) {
        killing = killLeader().then(() => (killed = true));
      }
    }
  }

  await Promise.all(written.map((_, writer) => write(writer)));
  await killing;
  await writeOnce('watch/end');
  for (const seen of await all) {
    assert.deepEqual(seen, written);
  }
  clients.forEach((each) => each.close());
  return written.reduce((sum, count) => sum + count);
}

// Grants two leases. The first one would end first, but only it is kept alive.
async function checkLeases() {
  const kept = client.lease(TTL);
  kept.on('lost', (error) => assert.fail(error));
  await kept.put('lease/kept').value('');
  const began = Date.now();
  const left = client.lease(TTL, { autoKeepAlive: false });
  await left.put('lease/left').value('');

  const watcher = await client.watch().prefix('lease/').create();
  const ends = on(watcher, 'delete');
  await killLeader();
  assert.equal((await ends.next()).value[0].key.toString(), 'lease/left');
  assert(Date.now() - began >= TTL * 1000, `a lease ended after ${Date.now() - began} ms`);
  assert.equal(await retry(() => client.get('lease/kept').exists()), true);
  await retry(() => kept.revoke());
  assert.equal((await ends.next()).value[0].key.toString(), 'lease/kept');
  await watcher.cancel();
}

// A lock of etcd3 does not wait, but fails when another one holds it.
async function acquire(lock, watcher) {
  for (;;) {
    const released = once(watcher, 'delete');
    try {
      await lock.acquire();
      return;
    } catch (error) {
      if (error instanceof EtcdLockFailedError) {
        await released;
      } else {
        // The lock may be held all the same.
        await retry(() => lock.release());
      }
    }
  }
}

// Two contend for a lock. One of them holds it while a leader is killed.
async function checkLock() {
  let holders = 0;
  let turns = 0;

  async function contend(contender) {
    const watcher = await client.watch().key('lock').only('delete').create();
    for (let round = 0; round < 2 * ROUNDS; round += 1) {
      const lock = client.lock('lock');
      await acquire(lock, watcher);
      holders += 1;
      assert.equal(holders, 1, 'two hold the lock');
      assert.equal(await retry(() => client.get('lock').exists()), true);
      turns += 1;
      if (contender === 0 && round === ROUNDS) {
        await killLeader();
      }
      assert.equal(holders, 1, 'two hold the lock');
      holders -= 1;
      await retry(() => lock.release());
    }
    await watcher.cancel();
  }

  await Promise.all([contend(0), contend(1)]);
  assert.equal(turns, 4 * ROUNDS);
  return turns;
}

// The leader's lease ends, because nothing renews it any more. The other candidate must follow, and
// not before.
async function checkElection() {
  const leader = client.election('election', TTL).campaign('first');
  await leader.wait();
  const observer = await client.election('election').observe();
  assert.equal(observer.leader(), 'first');
  const leaders = on(observer, 'change');

  let ended = false;
  const follower = client.election('election', TTL).campaign('second');
  const elected = follower.wait().then(() => assert(ended, 'there are two leaders'));
  await killLeader();
  await retry(() => leader.proclaim('still first'));
  assert.equal((await leaders.next()).value[0], 'still first');
  ended = true;
  // This stops the renewals. Closing the client would not.
  leader.lease.release();
  await elected;
  assert.equal((await leaders.next()).value[0], 'second');
  await observer.cancel();
  await follower.resign();
}

// Keeps a watch and a lease through all that ends a token.
async function checkExpiry() {
  const kept = client.lease(TTL);
  kept.on('lost', (error) => assert.fail(error));
  const leased = await kept.put('expiry/leased').value('');
  // etcd3 renews a lease with an expired JWT until the lease is lost, also at etcd. Only a unary
  // call makes it log in again.
  setInterval(() => client.get('expiry/leased').catch(() => {}), 500);
  const changes = new EventEmitter();
  const puts = on(changes, 'put');
  // etcd3 ends a watch that it resumes with an expired token, also at etcd. A new client has a new
  // token.
  const watchFrom = (revision) =>
    connect(endpoints).watch().prefix('expiry/').startRevision(String(revision)).watcher()
      .on('put', (change) => {
        revision = Number(change.mod_revision) + 1;
        changes.emit('put', change);
      })
      .on('error', (error) => {
        assert(error instanceof EtcdInvalidAuthTokenError, error);
        setTimeout(() => watchFrom(revision), 100);
      });
  watchFrom(Number(leased.header.revision) + 1);
  for (const key of ['expiry/0', 'expiry/1', 'expiry/2']) {
    await killLeader();
    await writeOnce(key);
    assert.equal((await puts.next()).value[0].key.toString(), key);
  }
  await new Promise((resolve) => setTimeout(resolve, (TTL + 1) * 1000));
  assert.equal(await retry(() => client.get('expiry/leased').exists()), true);
  console.log('a watch and a lease through expiry, restarts and a new role: passed');
  process.exit();
}

if (process.env.SUITE_EXPIRY) {
  await checkExpiry();
}
await checkKeys();
const changes = await checkWatches();
await checkLeases();
const turns = await checkLock();
await checkElection();
console.log(
  `keys, ${changes} changes seen by ${endpoints.length + 1} watchers, leases, a lock held ${turns} times, ` +
    'an election: passed',
);
process.exit();
