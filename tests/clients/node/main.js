// Tests etcd3, a JavaScript client of etcd, against a cluster whose leader is killed repeatedly.
// tests/clients/driver.py runs this program.

import assert from 'node:assert/strict';
import { EventEmitter, on, once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';

import { Etcd3, EtcdInvalidAuthTokenError, EtcdLockFailedError, GRPCDeadlineExceededError, GRPCUnavailableError } from 'etcd3';

const WRITERS = 8;
// The number of writes per writer, and of lock acquisitions per contender, before the leader is
// killed and again afterwards.
const ROUNDS = 50;
const TTL = 5;
// The timeout of unary calls. etcd3 1.1.2 sometimes loses a request before it reaches a member, and
// would wait forever without a timeout.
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

// Has the driver kill and restart the leader, and waits until that is done. The restarted
// member may not serve requests yet.
async function killLeader() {
  console.log('kill');
  assert.equal((await answers.next()).value, 'killed');
}

// Repeats an operation for as long as it fails with a transient error, such as one caused by a
// killed leader. The operation must be safe to repeat.
async function retry(operation) {
  for (;;) {
    try {
      return await operation();
    } catch (error) {
      // After some errors, etcd3's circuit breaker opens, and fails calls to that member for a
      // while.
      const isPassing = [GRPCUnavailableError, GRPCDeadlineExceededError].some((kind) => error instanceof kind);
      // After a change of roles, etcd3 authenticates again only when its JWT has expired.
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

// Creates a key, with retries. The put is conditional, so a retry changes nothing if an earlier
// attempt was executed but its response was lost.
function writeOnce(key) {
  return retry(() => client.if(key, 'Create', '==', 0).then(client.put(key).value('')).commit());
}

// Checks the order of a watcher's events up to the key watch/end. Resolves to the number of changes
// seen from each writer.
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

// Checks that watchers see every change exactly once and in order while the leader is killed. There
// is one watcher per member, and one that may use any member. Returns the number of changes.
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

// Checks that, across a leader kill, a renewed lease survives and an unrenewed one expires, but not
// before its TTL. The renewed lease is the older one, so without its renewals it would expire
// first.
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

// Acquires a lock. etcd3's locks fail instead of waiting when they are held, so this function
// retries after the watcher has seen a release.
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
        // The failed attempt may have acquired the lock nevertheless.
        await retry(() => lock.release());
      }
    }
  }
}

// Checks mutual exclusion between two contenders for a lock, one of which holds it while the
// cluster's leader is killed. Returns the number of acquisitions.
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

// Checks an election whose winner stops renewing its lease. The second candidate must take over
// when the lease expires, and not earlier.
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
  // Releasing the lease stops its renewals. Closing the client would not stop them.
  leader.lease.release();
  await elected;
  assert.equal((await leaders.next()).value[0], 'second');
  await observer.cancel();
  await follower.resign();
}

// Checks that a watch and a lease survive each event that invalidates an auth token: its expiry, a
// restart of all members, and a change of the user's roles. In this mode, each call of killLeader
// triggers the next of these events.
async function checkExpiry() {
  const kept = client.lease(TTL);
  kept.on('lost', (error) => assert.fail(error));
  const leased = await kept.put('expiry/leased').value('');
  // etcd3 keeps sending renewals with an expired JWT until the lease is lost, with etcd too. Only a
  // unary call makes it authenticate again, so make one periodically.
  setInterval(() => client.get('expiry/leased').catch(() => {}), 500);
  const changes = new EventEmitter();
  const puts = on(changes, 'put');
  // A watch fails if etcd3 resumes it with an expired token, with etcd too. The watch is then
  // continued on a new client, which gets a new token.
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

// Checks that writes and a watch continue while each member in turn is cut off.
async function checkCutOff() {
  const puts = on(await client.watch().prefix('cut/').create(), 'put');
  const expectEvent = async (key) => assert.equal((await puts.next()).value[0].key.toString(), key);
  let attempts = 0;
  let longest = 0;
  for (let number = 0; number < 150; number++) {
    if (number % 50 === 0) {
      await killLeader();
      await expectEvent('cut/first');
    }
    const began = Date.now();
    await retry(() => {
      attempts += 1;
      return client.put(`cut/${number}`).value('');
    });
    longest = Math.max(longest, Date.now() - began);
    await expectEvent(`cut/${number}`);
    await new Promise((resolve) => setTimeout(resolve, 100));
  }
  assert(longest < 3000, `a put took ${longest} ms`);
  console.log(`150 puts in ${attempts} attempts, the longest of ${longest} ms, and a watch: passed`);
  process.exit();
}

if (process.env.CUT_OFF) {
  await checkCutOff();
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
