#!/usr/bin/env bash
# The Python client etcd-client-py 0.5.1, against a server made with grpcio 1.86.1.
#
# A progress notification is a watch response without events. The iterator of an idle watch takes it
# for the end of the stream: `async for` finishes without an exception, and sees no later event.
#
# Seen, for the events a and b: both arrive. After a progress notification, the loop ends without
# either.
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check etcd-client-py==0.5.1 grpcio==1.86.1

seen=$("$work/bin/python" - <<'PYTHON'
import asyncio
from concurrent.futures import ThreadPoolExecutor

import etcd_client
import grpc


def field(number, content):
    return bytes([number << 3 | 2, len(content)]) + content


def header(revision):
    return field(1, bytes([3 << 3, revision]))


def put(revision, value):
    return header(revision) + field(11, field(2, field(1, b'key') + field(5, value)))


async def watch(progress):
    def respond(requests, context):
        next(requests)
        created = header(1) + bytes([3 << 3, 1])
        yield from [created, *progress, put(3, b'a'), put(4, b'b')]
        list(requests)

    server = grpc.server(ThreadPoolExecutor())
    methods = {'Watch': grpc.stream_stream_rpc_method_handler(respond)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler('etcdserverpb.Watch', methods)])
    port = server.add_insecure_port('127.0.0.1:0')
    server.start()
    values = []
    async with etcd_client.Client([f'http://127.0.0.1:{port}']).connect() as client:
        async for event in client.watch(b'key'):
            values.append(bytes(event.value).decode())
            if len(values) == 2:
                break
        else:
            values.append('end')
    print(*values, flush=True)
    server.stop(0).wait()


async def main():
    await watch([])
    await watch([header(2)])


asyncio.run(main())
PYTHON
)
echo "$seen"
[[ $seen == $'a b\nend' ]]
