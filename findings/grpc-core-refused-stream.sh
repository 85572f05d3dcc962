#!/usr/bin/env bash
# gRPC's C core (grpcio 1.86.1), against a server made with python-hyper's h2 4.4.1.
#
# HTTP/2 has two ways to say that a request was not processed (RFC 9113 §8.7): a reset with
# REFUSED_STREAM, and a GOAWAY whose last stream id is below the request's. The C core retries a
# call transparently only after the second. After REFUSED_STREAM the call fails, even if a GOAWAY
# has come first, so a server cannot pass single calls on to another one.
#
# Seen: REFUSED_STREAM: 1 attempt, UNAVAILABLE. The same after a graceful GOAWAY. GOAWAY with last
# stream 0: 2 attempts, OK.
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work"
"$work/bin/pip" install --quiet --disable-pip-version-check grpcio==1.86.1 h2==4.4.1
"$work/bin/python" - <<'PYTHON'
import contextlib, socket, struct, threading
import grpc, h2.config, h2.connection, h2.errors, h2.events


def go_away(last_stream):
    return struct.pack('>BHBBIII', 0, 8, 7, 0, 0, last_stream, 0)


def call(frames, resets):
    """Makes one call to a server that refuses the first attempt, and serves any other."""
    listener = socket.create_server(('127.0.0.1', 0))
    attempts = []

    def serve():
        stream, _ = listener.accept()
        threading.Thread(target=serve, daemon=True).start()
        http = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        http.initiate_connection()
        with contextlib.suppress(ConnectionError):
            while data := stream.recv(65536):
                for event in http.receive_data(data):
                    if not isinstance(event, h2.events.StreamEnded):
                        continue
                    attempts.append(event)
                    if len(attempts) > 1:
                        http.send_headers(event.stream_id, [(':status', '200'), ('content-type', 'application/grpc')])
                        http.send_data(event.stream_id, bytes(5))
                        http.send_headers(event.stream_id, [('grpc-status', '0')], end_stream=True)
                        continue
                    stream.sendall(frames)
                    if resets:
                        http.reset_stream(event.stream_id, h2.errors.ErrorCodes.REFUSED_STREAM)
                stream.sendall(http.data_to_send())

    threading.Thread(target=serve, daemon=True).start()
    with grpc.insecure_channel('%s:%d' % listener.getsockname(), [('grpc.enable_http_proxy', 0)]) as channel:
        code = channel.unary_unary('/test.Service/Method').future(b'', timeout=20).code()
    return len(attempts), code.name


seen = [call(b'', True), call(go_away(2**31 - 1), True), call(go_away(0), False)]
print(seen)
assert seen == [(1, 'UNAVAILABLE'), (1, 'UNAVAILABLE'), (2, 'OK')]
PYTHON
