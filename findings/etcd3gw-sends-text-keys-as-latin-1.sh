#!/usr/bin/env bash
# The Python client etcd3gw 2.8.0.
#
# A key or value that is a `str` is sent as Latin-1, where etcdctl and the Go client send UTF-8. So
# the key "é" is another key than the one that those clients mean, and a character beyond U+00FF
# raises an error. A key that is `bytes` is sent unchanged.
#
# Seen: put("é") sends the byte e9, put("é".encode()) sends c3a9, and put("€") raises
# UnicodeEncodeError.
#
# Needs python3 with venv. Everything is installed in a temporary directory; a few lines of Python
# take the place of a server and print the keys that arrive.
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


class KeyPrinter(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers['Content-Length'])))
        print(base64.b64decode(request['key']).hex())
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b'{}')

    def log_message(self, *arguments):
        pass


server = http.server.HTTPServer(('127.0.0.1', 0), KeyPrinter)
threading.Thread(target=server.serve_forever, daemon=True).start()
client = etcd3gw.client(host='127.0.0.1', port=server.server_port, api_path='/v3/')
for key in ('é', 'é'.encode(), '€'):
    try:
        client.put(key, 'value')
    except UnicodeEncodeError as error:
        print(type(error).__name__)
PYTHON
)
echo "$seen"
[[ $seen == $'e9\nc3a9\nUnicodeEncodeError' ]]
