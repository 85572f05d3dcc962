#!/usr/bin/env bash
# The Node client etcd3 1.1.2, with etcd 3.7.3.
#
# `client.close()` does not end the renewals of a lease that was made by this client: as long as the
# process lives, the lease is kept alive over a new connection, and so are the keys that are
# attached to it. A program that closes its client to leave an election, or to give a service's
# address back, keeps both. `lease.revoke()` or `lease.release()` must come first.
#
# Seen: 8 s after close(), a key with a lease of 2 s is still there; after lease.release() it is
# gone.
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
./server --data-dir data --listen-client-urls "http://127.0.0.1:$port" --advertise-client-urls "http://127.0.0.1:$port" \
    --listen-peer-urls "http://127.0.0.1:$((port + 1))" --initial-advertise-peer-urls "http://127.0.0.1:$((port + 1))" \
    --initial-cluster "default=http://127.0.0.1:$((port + 1))" >log 2>&1 &
until grep -q 'ready to serve client requests' log; do sleep 0.1; done

cat >main.js <<'JS'
const { setTimeout: pause } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');
const hosts = process.argv[2];
(async () => {
  const watcher = new Etcd3({ hosts });
  const [closed, released] = [new Etcd3({ hosts }), new Etcd3({ hosts })];
  const leases = [closed.lease(2), released.lease(2)];
  await leases[0].put('closed').value('x');
  await leases[1].put('released').value('x');
  closed.close();
  leases[1].release();
  await pause(8000);
  console.log(`after close(): ${await watcher.get('closed')}, after release(): ${await watcher.get('released')}`);
  process.exit();
})();
JS
seen=$(node main.js "http://127.0.0.1:$port")
echo "$seen"
[[ $seen == 'after close(): x, after release(): null' ]]
