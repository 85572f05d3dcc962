#!/usr/bin/env bash
# The Python client etcd3gw 2.8.0.
#
# `watch_prefix_once(prefix, timeout)` never sees an event, and always ends in WatchTimedOut: it
# encodes the end of the range in base64 twice, so the server watches a range that is not the
# prefix. `watch_once(key, timeout, range_end=...)` encodes it once.
#
# Seen, for the prefix `watch/`, whose range ends at `watch0` (d2F0Y2gw in base64): the request has
# `"range_end": "ZDJGMFkyZ3c="`.
#
# Needs python3 with venv. Everything is installed in a temporary directory; a few lines of Python
# take the place of a server and print what arrives.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check etcd3gw==2.8.0

seen=$("$work/bin/python" - <<'PYTHON'
import base64
import http.server
import json
import threading

import etcd3gw


class Recorder(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        range_end = request['create_request']['range_end']
        print(range_end, base64.b64decode(range_end).decode())
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{"result": {"created": true}}\n')

    def log_message(self, *arguments):
        pass


server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Recorder)
threading.Thread(target=server.serve_forever, daemon=True).start()
client = etcd3gw.client(host='127.0.0.1', port=server.server_port, api_path='/v3/')
for watch in (
    lambda: client.watch_prefix_once('watch/', 1),
    lambda: client.watch_once('watch/', 1, range_end='watch0'),
):
    try:
        watch()
    except etcd3gw.exceptions.WatchTimedOut:
        pass
PYTHON
)
echo "$seen"
[[ $seen == $'ZDJGMFkyZ3c= d2F0Y2gw\nd2F0Y2gw watch0' ]]
