#!/usr/bin/env bash
# The Python client aetcd 1.0.0.
#
# `transaction(compare, success=None, failure=None)` documents both branches as optional. A
# transaction with only one of them, such as a plain test-and-set, raises TypeError before anything
# is sent. An empty list in place of the other works.
#
# Seen: TypeError: 'NoneType' object is not iterable. With `failure=[]` the request gets as far as
# the connection, of which there is none here.
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check aetcd==1.0.0

seen=$("$work/bin/python" - <<'PYTHON'
import asyncio
import aetcd


async def attempt(**branches):
    async with aetcd.Client('127.0.0.1', 1, timeout=2) as client:
        compare = [client.transactions.version(b'lock') == 0]
        try:
            await client.transaction(compare, success=[client.transactions.put(b'lock', b'mine')], **branches)
        except Exception as error:
            print(type(error).__name__ + (f': {error}' if isinstance(error, TypeError) else ''))

asyncio.run(attempt())
asyncio.run(attempt(failure=[]))
PYTHON
)
echo "$seen"
[[ $(head -n 1 <<<"$seen") == "TypeError: 'NoneType' object is not iterable" ]]
[[ $(tail -n 1 <<<"$seen") != TypeError* ]]
