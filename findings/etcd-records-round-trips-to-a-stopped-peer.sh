#!/usr/bin/env bash
# etcd 3.7.3.
#
# A member goes on adding values to etcd_network_peer_round_trip_time_seconds for a peer that has
# stopped. Each value is the last estimate from before the stop, and they come every 5 s instead of
# every 30 s. So the histogram shows a dead link as fast, and gives it six times the weight of a
# working one.
#
# Seen: from 35 s to 55 s after the peer's exit, 8 new values with a mean of a few milliseconds at
# most.
#
# Needs go and curl. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'kill $(jobs -p) 2>/dev/null; wait; chmod -R u+w "$work"; rm -rf "$work"' EXIT
cd "$work"
go mod init etcd >/dev/null 2>&1
go get go.etcd.io/etcd/server/v3@v3.7.3 >/dev/null 2>&1
go build -o server go.etcd.io/etcd/server/v3

client=http://127.0.0.1:2688 peer=http://127.0.0.1:2689
for n in 1 2; do
    ./server --name n$n --listen-client-urls $client$n --advertise-client-urls $client$n --listen-peer-urls $peer$n \
        --initial-advertise-peer-urls $peer$n --initial-cluster "n1=${peer}1,n2=${peer}2" &>log$n &
done
get() { curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors "${client}1/$1"; }
sum_and_count() { get metrics | awk '/^etcd_network_peer_round_trip_time_seconds_(sum|count)/ { printf "%s ", $2 }'; }

get health >/dev/null
sleep 10
kill $!
wait $! || true
sleep 35
before=$(sum_and_count)
sleep 20
echo "$before $(sum_and_count)" | awk '{
    count = $4 - $2; mean = ($3 - $1) / count
    printf "%d new round trips to the stopped peer, with a mean of %.1f ms\n", count, mean * 1000
    exit !(count >= 6 && mean > 0 && mean < 0.5)
}'
