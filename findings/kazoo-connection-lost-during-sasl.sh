#!/usr/bin/env bash
# kazoo 2.11.0 with pure-sasl 0.6.2.
#
# If a connection ends while kazoo waits for a SASL response, as when its server is restarted, kazoo
# takes that for wrong credentials. It never connects again, even with unlimited retries. The same
# loss without SASL is followed by a new connection.
#
# Seen: with SASL, 1 connection and the state AUTH_FAILED or CLOSED; without, several connections.
#
# Needs python3. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/env"
"$work/env/bin/pip" install --quiet kazoo==2.11.0 pure-sasl==0.6.2
"$work/env/bin/python" - <<'END'
import logging, socket, struct, threading, time
from kazoo.client import KazooClient

logging.disable()


def observe(**options):
    """Runs a server that grants a session, and closes the connection a moment later."""
    listener = socket.create_server(("127.0.0.1", 0))
    connections = []

    def serve():
        while True:
            with listener.accept()[0] as connection:
                connections.append(connection.recv(4096))
                grant = struct.pack(">iiqi16sb", 0, 10_000, 1, 16, bytes(16), 0)
                connection.sendall(struct.pack(">i", len(grant)) + grant)
                time.sleep(0.2)
                connection.setblocking(False)
                try:
                    connection.recv(4096)
                except BlockingIOError:
                    pass

    threading.Thread(target=serve, daemon=True).start()
    address = f"127.0.0.1:{listener.getsockname()[1]}"
    client = KazooClient(address, connection_retry={"max_tries": -1, "max_delay": 0.1}, **options)
    client.start_async()
    time.sleep(3)
    return len(connections), client.client_state


with_sasl = observe(sasl_options={"mechanism": "DIGEST-MD5", "username": "u", "password": "p"})
without = observe()
print(f"connections and state with SASL: {with_sasl}; without: {without}")
assert with_sasl in [(1, "AUTH_FAILED"), (1, "CLOSED")] and without[0] > 2
END
