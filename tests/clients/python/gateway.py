"""A client of etcd's HTTP and JSON gateway in Python: etcd3gw. Leaders are killed meanwhile.

etcd3gw leaves some things to its users, which are done here: to sign in, to turn to another member, and to continue a
watch.
"""

import contextlib
import itertools
import os
import sys
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor, as_completed

import etcd3gw
import requests
from etcd3gw.exceptions import ConnectionFailedError, Etcd3Exception, WatchTimedOut

WRITERS = 8
# How many changes a writer makes, and how often a contender gets the lock, before a leader is
# killed and after it.
ROUNDS = 25
TTL = 5

ENDPOINTS = [endpoint.split(':') for endpoint in sys.argv[1].split(',')]
CA = os.environ.get('SUITE_CA')
# A watch, and an answer that breaks off, fail with the errors of requests.
CONNECTION_LOST = (ConnectionFailedError, requests.RequestException)


class Client(etcd3gw.Etcd3Client):
    """Begins with one of the members. Each thread needs a client of its own."""

    def __init__(self, first=0):
        self.others = itertools.cycle(ENDPOINTS[first + 1:] + ENDPOINTS[:first + 1])
        host, port = ENDPOINTS[first]
        super().__init__(host, int(port), protocol='https' if CA else 'http', ca_cert=CA)
        # Or else the certificates that REQUESTS_CA_BUNDLE names would count, and not `ca_cert`.
        self.session.trust_env = False
        if CA:
            self.retry(self.sign_in)

    def sign_in(self):
        self.session.headers.pop('Authorization', None)
        user = {'name': os.environ['SUITE_USER'], 'password': os.environ['SUITE_PASSWORD']}
        self.session.headers['Authorization'] = self.post(self.get_url('auth/authenticate'), json=user)['token']

    def retry(self, operation, *arguments, **options):
        """Repeats an operation that may fail because a leader was killed. It must be one that can be repeated."""
        while True:
            try:
                return operation(*arguments, **options)
            except CONNECTION_LOST:
                self.host, self.port = next(self.others)
                time.sleep(0.01)
            except Etcd3Exception as error:
                if not any(text in str(error.detail_text) for text in ('invalid auth token', 'auth store is old')):
                    raise
                self.retry(self.sign_in)

    def events_of(self, prefix, revision):
        """All events of a prefix from a revision on.

        A watch of etcd3gw goes silent when the connection is lost. So each one ends after a second, and the next one
        continues where it was.
        """
        while True:
            events, cancel = self.retry(self.watch_prefix, prefix, start_revision=revision)
            ending = threading.Timer(1, cancel)
            ending.start()
            try:
                for event in events:
                    revision = int(event['kv']['mod_revision']) + 1
                    yield event
            finally:
                ending.cancel()
                cancel()


def kill_leader():
    """Returns when the leader has been killed and started again. It may not serve yet."""
    print('kill', flush=True)
    answer = sys.stdin.readline()
    assert answer == 'killed\n', answer


def run_all(tasks):
    """Fails as soon as one of them fails: the others may wait for it."""
    threads = ThreadPoolExecutor(len(tasks))
    for done in as_completed([threads.submit(*task) for task in tasks]):
        done.result()


def check_keys(client):
    client.put('keys/a', '1')
    [(value, first)] = client.get('keys/a', metadata=True)
    assert (value, first['key'], first['version']) == (b'1', b'keys/a', '1'), first
    assert client.replace('keys/a', '1', '2') and not client.replace('keys/a', '1', '3')
    assert client.create('keys/b', b'\0\xff') and not client.create('keys/b', '4')
    assert client.get('keys/a', revision=int(first['mod_revision'])) == [b'1']

    found = client.get_prefix('keys/', sort_order='descend', sort_target='key')
    assert [(each['key'], value) for value, each in found] == [(b'keys/b', b'\0\xff'), (b'keys/a', b'2')], found
    assert client.delete('keys/a') and not client.delete('keys/a')
    assert client.delete_prefix('keys/')
    assert client.get('keys/b') == []


def check_watches(client):
    """There is a watcher that begins on each member. Each must see all changes once and in order."""
    client.put('start', '')
    revision = int(client.get('start', metadata=True)[0][1]['mod_revision'])
    written = [0] * WRITERS
    killed = threading.Event()

    def kill():
        kill_leader()
        killed.set()

    def write(writer):
        client = Client(writer % len(ENDPOINTS))
        after = 0
        while after < ROUNDS:
            # If an attempt was executed but not answered, the next one changes nothing.
            client.retry(client.create, f'watch/{writer}/{written[writer]}', '')
            written[writer] += 1
            if writer == 0 and written[0] == ROUNDS:
                threading.Thread(target=kill).start()
            after += killed.is_set()

    def watch(member):
        seen = [0] * WRITERS
        last = revision
        for event in Client(member).events_of('watch/', revision + 1):
            now = int(event['kv']['mod_revision'])
            assert now > last, f'revision {now} after {last}'
            last = now
            _, writer, *number = event['kv']['key'].decode().split('/')
            if writer == 'end':
                break
            assert number == [str(seen[int(writer)])], f'{event} came when {seen[int(writer)]} was due'
            seen[int(writer)] += 1
        assert seen == written, f'seen: {seen}, written: {written}'

    def write_all():
        run_all([(write, writer) for writer in range(WRITERS)])
        client.retry(client.create, 'watch/end', '')

    run_all([(write_all,), *((watch, member) for member in range(len(ENDPOINTS)))])
    return sum(written)


def check_leases(client):
    """Grants two leases. The first one would end first, but only it is kept alive."""
    kept = client.lease(TTL)
    began = time.monotonic()
    client.put('lease/kept', '', kept)
    client.put('lease/left', '', client.lease(TTL))
    revision = int(client.get('lease/left', metadata=True)[0][1]['mod_revision'])
    ended, at_rest = threading.Event(), threading.Event()

    def renew():
        renewer = Client()
        lease = etcd3gw.Lease(kept.id, renewer)
        try:
            while not ended.wait(TTL / 3):
                assert renewer.retry(lease.refresh) > 0, 'a lease that was kept alive has ended'
        finally:
            at_rest.set()

    def watch():
        events = client.events_of('lease/', revision + 1)
        kill_leader()
        event = next(events)
        assert (event['type'], event['kv']['key']) == ('DELETE', b'lease/left'), event
        assert time.monotonic() - began >= TTL, f'a lease ended after {time.monotonic() - began} s'
        assert client.retry(kept.ttl) > 0 and client.retry(kept.keys) == [b'lease/kept']
        ended.set()
        # It must not be renewed while it is revoked.
        at_rest.wait()
        client.retry(kept.revoke)
        event = next(events)
        assert (event['type'], event['kv']['key']) == ('DELETE', b'lease/kept'), event
        events.close()

    run_all([(renew,), (watch,)])


def acquire(client, lock):
    """A lock of etcd3gw does not wait, but tells that another one holds it."""
    while True:
        try:
            if lock.acquire():
                return
        except CONNECTION_LOST:
            # The lock may be held all the same.
            client.retry(lock.release)
            continue
        for _, held in client.retry(client.get, lock.key, metadata=True):
            try:
                client.retry(client.watch_once, lock.key, 1, start_revision=int(held['mod_revision']) + 1)
            except WatchTimedOut:
                pass


def check_lock():
    """Two contend for a lock. One of them holds it while a leader is killed."""
    holders = turns = 0

    def contend(contender):
        nonlocal holders, turns
        client = Client(contender)
        for each in range(2 * ROUNDS):
            lock = client.lock('lock', ttl=60)
            acquire(client, lock)
            holders += 1
            assert holders == 1, 'two hold the lock'
            assert client.retry(lock.is_acquired)
            turns += 1
            if contender == 0 and each == ROUNDS:
                kill_leader()
            assert holders == 1, 'two hold the lock'
            holders -= 1
            client.retry(lock.release)

    run_all([(contend, 0), (contend, 1)])
    assert turns == 4 * ROUNDS, turns
    return turns


def check_expiry(client):
    """Keeps a watch and a lease through all that ends a token."""
    def renew():
        renewer = Client()
        while True:
            # etcd3gw hides the errors of a stream, so the token is renewed first.
            renewer.retry(renewer.sign_in)
            with contextlib.suppress(KeyError):
                renewer.retry(etcd3gw.Lease(lease.id, renewer).refresh)
            time.sleep(1)

    lease = client.lease(TTL)
    client.put('expiry/leased', '', lease)
    revision = int(client.get('expiry/leased', metadata=True)[0][1]['mod_revision'])
    threading.Thread(target=renew, daemon=True).start()
    events = client.events_of('expiry/', revision + 1)
    for key in (b'expiry/0', b'expiry/1', b'expiry/2'):
        kill_leader()
        client.retry(client.create, key, '')
        assert next(events)['kv']['key'] == key
    time.sleep(TTL + 1)
    assert client.retry(client.get, 'expiry/leased'), 'a lease that was kept alive has ended'
    print('a watch and a lease through expiry, restarts and a new role: passed', flush=True)
    os._exit(0)


def main():
    client = Client()
    if 'SUITE_EXPIRY' in os.environ:
        check_expiry(client)
    check_keys(client)
    changes = check_watches(client)
    check_leases(client)
    turns = check_lock()
    print(f'keys, {changes} changes seen by {len(ENDPOINTS)} watchers, leases, a lock held {turns} times: passed')


try:
    main()
except BaseException:
    traceback.print_exc()
    # Other threads may wait for the one that failed.
    os._exit(1)
