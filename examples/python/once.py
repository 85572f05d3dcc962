"""Writes that are safe to retry, through the JSON gateway."""

import math
import time
import uuid
from collections.abc import Callable
from typing import Any, TypeVar

import requests
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import ConnectionFailedError, ConnectionTimeoutError, Etcd3Exception

ATTEMPT_SECONDS = 5
# Retries must end well before the server forgets the key, by default after 10 minutes.
RETRY_SECONDS = 60
RETRY_DELAY_SECONDS = 0.1
TRANSIENT_STATUSES = (408, 429, 502, 503, 504)
TRANSIENT_ERRORS = (
    ConnectionFailedError,
    ConnectionTimeoutError,
    requests.ConnectionError,
    requests.Timeout,
    requests.exceptions.ChunkedEncodingError,
)

T = TypeVar("T")
Json = dict[str, Any]


def once(client: Etcd3Client, path: str, request: Json) -> Json:
    """Retries a write with one idempotency key, and returns its response."""
    headers = {"idempotency-key": str(uuid.uuid4())}
    response = retry(
        lambda: post(client, path, request, headers=headers, timeout=ATTEMPT_SECONDS),
        RETRY_SECONDS,
    )
    if "tenure-execution" not in response.headers:
        raise RuntimeError("the write was executed, but its idempotency key was not honoured")
    return response.json()


def post(client: Etcd3Client, path: str, request: Json, **options: Any) -> requests.Response:
    """Sends a request. Unlike `client.post`, this returns the headers of the response too."""
    response = client.session.post(client.get_url(path), json=request, **options)
    if response.status_code in TRANSIENT_STATUSES:
        raise ConnectionFailedError(response.text, response.text)
    if not response.ok:
        raise Etcd3Exception(response.text, response.text)
    return response


def retry(call: Callable[[], T], seconds: float = math.inf) -> T:
    """Repeats a call after transient errors. No attempt begins after `seconds`."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return call()
        except TRANSIENT_ERRORS:
            time.sleep(RETRY_DELAY_SECONDS)
            if time.monotonic() > deadline:
                raise
