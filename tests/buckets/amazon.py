"""A server on port 80 that imitates the parts of Amazon that MinIO lacks.

It hands out credentials of MinIO's STS as an EC2 instance, a container agent and the SSO portal do,
and publishes the key of an OpenID provider. It relays all other requests to MinIO, after applying
S3's rules for regions and object lock.
"""

import base64
import contextlib
import hashlib
import http.client
import json
import ssl
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from tests.buckets.network import STORE
from tests.buckets.store import REGION
from tests.harness.processes import output, run

PLAIN_ENDPOINT = "http://store.test"
ROLE = "arn:aws:iam::123456789012:role/backup"
TOKEN = "token-of-the-test"
INSTANCE_ROLES = "/latest/meta-data/iam/security-credentials/"


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


# MinIO derives the role of an OpenID provider from the client id.
WEB_ROLE = "arn:minio:iam:::role/" + encode(hashlib.sha1(b"tenure").digest())


class Amazon(ThreadingHTTPServer):
    """The running server. `ca` is the file with MinIO's CA."""

    def __init__(self, sandbox, ca):
        super().__init__(("", 80), Handler)
        self.ca = ca
        # The credentials to hand out, in the format of STS.
        self.issued = {}
        # The host, path and body of the relayed requests.
        self.relayed = []
        self.openid_key = sandbox.path / "openid.key"
        run("openssl", "genrsa", "-out", self.openid_key, 2048)
        threading.Thread(target=self.serve_forever, daemon=True).start()
        sandbox.callback(self.server_close)
        sandbox.callback(self.shutdown)

    def web_token(self):
        """Returns a token of the OpenID provider."""
        header = {"alg": "RS256", "kid": "1"}
        claims = {"sub": "pod", "aud": "tenure", "exp": int(time.time()) + 7200}
        signed = ".".join(encode(json.dumps(it).encode()) for it in (header, claims))
        sign = ["openssl", "dgst", "-sha256", "-sign", self.openid_key]
        return f"{signed}.{encode(run(*sign, input=signed.encode(), text=False).stdout)}"

    def public_key(self):
        text = output("openssl", "rsa", "-in", self.openid_key, "-noout", "-modulus")
        modulus = bytes.fromhex(text.removeprefix("Modulus="))
        return {"kty": "RSA", "kid": "1", "e": "AQAB", "n": encode(modulus)}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        # Members are killed with their connections open.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def route(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        issued = self.server.issued
        local = {**issued, "Token": issued.get("SessionToken"), "Code": "Success"}
        if self.path == "/openid":
            self.reply(200, {"jwks_uri": f"http://{STORE}/jwks"})
        elif self.path == "/jwks":
            self.reply(200, {"keys": [self.server.public_key()]})
        elif self.path == "/latest/api/token":
            self.reply(200, TOKEN.encode(), [("x-aws-ec2-metadata-token-ttl-seconds", "21600")])
        elif self.path.startswith(INSTANCE_ROLES):
            self.guard(
                "x-aws-ec2-metadata-token", b"role" if self.path == INSTANCE_ROLES else local
            )
        elif self.path == "/task":
            self.reply(200, local)
        elif self.path == "/pod":
            self.guard("Authorization", local)
        elif self.path.startswith("/federation/credentials?"):
            role = {name[0].lower() + name[1:]: value for name, value in issued.items()}
            role["expiration"] = int(time.time() + 3600) * 1000
            self.guard("x-amz-sso_bearer_token", {"roleCredentials": role})
        else:
            self.relay(body)

    do_GET = do_PUT = do_POST = do_DELETE = route

    def relay(self, body):
        signature = self.headers.get("Authorization", "")
        if "/s3/" in signature and f"/{REGION}/" not in signature:
            return self.refuse(301, "PermanentRedirect", [("x-amz-bucket-region", REGION)])
        has_checksum = "content-md5" in signature or "x-amz-checksum-" in signature
        if self.command == "PUT" and self.path.startswith("/locked/") and not has_checksum:
            return self.refuse(400, "InvalidRequest")
        self.server.relayed.append(f"{self.headers['Host']}{self.path} {body[:500]}")
        context = ssl.create_default_context(cafile=self.server.ca)
        minio = http.client.HTTPSConnection(STORE, context=context)
        minio.request(self.command, self.path, body, dict(self.headers))
        response = minio.getresponse()
        framing = ["Content-Length", "Transfer-Encoding"]
        headers = [header for header in response.getheaders() if header[0] not in framing]
        self.reply(response.status, response.read(), headers)

    def guard(self, header, body):
        if self.headers[header] == TOKEN:
            self.reply(200, body)
        else:
            self.reply(401, b"")

    def refuse(self, status, code, headers=()):
        self.reply(status, f"<Error><Code>{code}</Code></Error>".encode(), headers)

    def reply(self, status, body, headers=()):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response_only(status)
        for name, value in [*headers, ("Content-Length", len(body))]:
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)
