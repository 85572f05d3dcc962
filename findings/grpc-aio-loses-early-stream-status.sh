#!/usr/bin/env bash
# grpcio 1.86.1, with its asyncio client and its own threaded server.
#
# A server may end a bidirectional stream before it reads a message, as etcd does with a watch that
# requires a leader. If that status arrives before `grpc.aio` sends its first message, but is not
# yet processed by the event loop, the failed write replaces the status. The application gets
# INTERNAL, which it does not retry, instead of the server's UNAVAILABLE. A busy event loop makes
# the race likely.
#
# Seen: of 100 streams that are refused at once, 17 got INTERNAL, "Internal error from Core". Of
# 100 that are refused after their first message, all got UNAVAILABLE, "no leader".
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1
"$work/bin/python" - <<'PYTHON'
import asyncio, collections, time
from concurrent.futures import ThreadPoolExecutor
import grpc


def at_once(requests, context):
    context.abort(grpc.StatusCode.UNAVAILABLE, 'no leader')


def after_message(requests, context):
    next(requests)
    at_once(requests, context)


handlers = {it.__name__: grpc.stream_stream_rpc_method_handler(it) for it in (at_once, after_message)}
server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler('test', handlers)])
port = server.add_insecure_port('127.0.0.1:0')
server.start()


async def other_work():
    while True:
        time.sleep(0.002)
        await asyncio.sleep(0)


async def outcomes(method):
    seen = collections.Counter()
    busy = asyncio.create_task(other_work())
    async with grpc.aio.insecure_channel(f'127.0.0.1:{port}', [('grpc.enable_http_proxy', 0)]) as channel:
        for _ in range(100):
            try:
                await channel.stream_stream(f'/test/{method}')(iter([b'create']), timeout=20).read()
            except grpc.aio.AioRpcError as error:
                seen[error.code().name, error.details()] += 1
    busy.cancel()
    print(method, dict(seen))
    return seen


async def main():
    assert (await outcomes('at_once'))['INTERNAL', 'Internal error from Core'] > 0
    assert (await outcomes('after_message'))['UNAVAILABLE', 'no leader'] == 100


try:
    asyncio.run(main())
finally:
    server.stop(0)
PYTHON
