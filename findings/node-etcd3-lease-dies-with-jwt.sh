#!/usr/bin/env bash
# The Node client etcd3 1.1.2, with etcd 3.7.3 and --auth-token=jwt.
#
# etcd checks the token at each renewal of a lease. When a JWT has expired, etcd3 opens its
# keep-alive stream again and again with that token, and never signs in: only an unsuccessful unary
# call does that. So an idle client, such as the leader of an election, loses its lease one token
# lifetime after it has signed in. A client that also reads now and then keeps it.
#
# Seen: with tokens of 3 s and leases of 5 s, after 12 s the key of the idle client is gone, and
# that of the reading one is there.
#
# Needs go, node and npm. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null || true; wait; chmod -R u+w "$work"; rm -rf "$work"' EXIT
cd "$work"
go mod init etcd >/dev/null 2>&1
go get go.etcd.io/etcd/server/v3@v3.7.3 >/dev/null 2>&1
go build -o server go.etcd.io/etcd/server/v3
npm install --silent --no-audit --no-fund --ignore-scripts etcd3@1.1.2

port=$((20100 + RANDOM % 10000))
head -c 32 /dev/urandom >secret
./server --data-dir data --listen-client-urls "http://127.0.0.1:$port" --advertise-client-urls "http://127.0.0.1:$port" \
    --listen-peer-urls "http://127.0.0.1:$((port + 1))" --initial-advertise-peer-urls "http://127.0.0.1:$((port + 1))" \
    --initial-cluster "default=http://127.0.0.1:$((port + 1))" --bcrypt-cost 4 \
    --auth-token jwt,sign-method=HS256,priv-key=secret,ttl=3s >log 2>&1 &
until grep -q 'ready to serve client requests' log; do sleep 0.1; done

cat >main.js <<'JS'
const { setTimeout: pause } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');
const hosts = process.argv[2];
const signedIn = () => new Etcd3({ hosts, auth: { username: 'root', password: 'example' } });
(async () => {
  const admin = new Etcd3({ hosts });
  await admin.role('root').create();
  await (await admin.user('root').create('example')).addRole('root');
  await admin.auth.authEnable();
  const [idle, reading] = [signedIn(), signedIn()];
  for (const [name, client] of Object.entries({ idle, reading })) {
    await client.lease(5).on('lost', () => {}).put(name).value('x');
  }
  setInterval(() => reading.get('reading').catch(() => {}), 500);
  await pause(12000);
  const observer = signedIn();
  console.log(`idle: ${await observer.get('idle')}, reading: ${await observer.get('reading')}`);
  process.exit();
})();
JS
seen=$(node main.js "http://127.0.0.1:$port")
echo "$seen"
[[ $seen == 'idle: null, reading: x' ]]
