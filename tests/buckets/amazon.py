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
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from world import REGION, STORE, shell, trust

TOKEN = "token-of-the-test"
INSTANCE_ROLES = "/latest/meta-data/iam/security-credentials/"
# The credentials to hand out, in the format of STS.
issued = {}
# The host, path and body of the relayed requests.
relayed = []


def encode(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


# MinIO derives the role of an OpenID provider from the client id.
WEB_ROLE = "arn:minio:iam:::role/" + encode(hashlib.sha1(b"tenure").digest())


def start():
    shell("openssl genrsa -out openid.key 2048")
    claims = {"sub": "pod", "aud": "tenure", "exp": int(time.time()) + 7200}
    signed = ".".join(
        encode(json.dumps(it).encode()) for it in [{"alg": "RS256", "kid": "1"}, claims]
    )
    signature = shell("openssl dgst -sha256 -sign openid.key", input=signed.encode())
    Path("web-token").write_text(f"{signed}.{encode(signature)}")
    Path("pod-token").write_text(TOKEN)
    threading.Thread(
        target=ThreadingHTTPServer(("", 80), Handler).serve_forever, daemon=True
    ).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def handle(self):
        # Members are killed with their connections open.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def route(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        local = {**issued, "Token": issued.get("SessionToken"), "Code": "Success"}
        if self.path == "/openid":
            self.reply(200, {"jwks_uri": f"http://{STORE}/jwks"})
        elif self.path == "/jwks":
            modulus = shell("openssl rsa -in openid.key -noout -modulus").decode().split("=")[1]
            key = {"kty": "RSA", "kid": "1", "e": "AQAB", "n": encode(bytes.fromhex(modulus))}
            self.reply(200, {"keys": [key]})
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
        relayed.append(f"{self.headers['Host']}{self.path} {body[:500]}")
        minio = http.client.HTTPSConnection(STORE, context=trust())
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
