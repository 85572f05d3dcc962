#!/usr/bin/env bash
# etcd 3.7.3.
#
# A new cluster accepts a compaction at revision 0. From then on, HashKV of the latest revision no
# longer follows the keys: that request has the revision 0 too, and gets the hash that etcd has kept
# from the compaction. The revision in the response's header does advance. A request that names the
# current revision gets the right hash.
#
# Seen: the same hash for the empty store and after each of two puts, and another one for the
# revision 3.
#
# Needs go and curl. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'kill "${pid:-}" 2>/dev/null; wait; chmod -R u+w "$work"; rm -rf "$work"' EXIT
cd "$work"
go mod init etcd >/dev/null 2>&1
go get go.etcd.io/etcd/server/v3@v3.7.3 >/dev/null 2>&1
go build -o server go.etcd.io/etcd/server/v3

client=http://127.0.0.1:26871 peer=http://127.0.0.1:26872
./server --listen-client-urls $client --advertise-client-urls $client --listen-peer-urls $peer \
    --initial-advertise-peer-urls $peer --initial-cluster default=$peer &>log &
pid=$!
call() { curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors "$client/v3/$1" --data "$2"; }
hash() { call maintenance/hashkv "{\"revision\": $1}" | grep -o '"hash":[0-9]*'; }

call kv/compaction '{"revision": 0, "physical": true}' >/dev/null
hashes=("$(hash 0)")
for value in b25l dHdv; do
    call kv/put "{\"key\": \"aw==\", \"value\": \"$value\"}" >/dev/null
    hashes+=("$(hash 0)")
done
named=$(hash 3)
echo "latest: ${hashes[*]}; revision 3: $named"
[[ ${hashes[0]} == "${hashes[1]}" && ${hashes[0]} == "${hashes[2]}" && $named != "${hashes[0]}" ]]
