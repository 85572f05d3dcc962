#!/usr/bin/env bash
# object_store 0.14.2, through its Python binding obstore 0.12.1; moto 5.2.5 is the S3 server.
#
# A listing fails as a whole if one key in it has two slashes in a row. S3 allows such keys, and a
# script that joins "backups/" and "/notes.txt" writes one. The other objects under that prefix can
# then not be listed, although boto3 lists them all.
#
# Seen: boto3 lists ['backups//notes.txt', 'backups/a', 'backups/b']. obstore lists the two ordinary
# keys before the third is written, and afterwards raises
# 'Path "backups//notes.txt" contained empty path segment'.
#
# Needs python3 with venv. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
python3 -m venv "$work/python"
"$work/python/bin/pip" install --quiet obstore==0.12.1 'moto[s3]==5.2.5' flask==3.1.2 flask-cors==6.0.1
"$work/python/bin/python" - <<'END'
import logging

import boto3
from moto.server import ThreadedMotoServer
from obstore.store import S3Store

logging.getLogger("werkzeug").setLevel(logging.ERROR)
server = ThreadedMotoServer(ip_address="127.0.0.1", port=25690, verbose=False)
server.start()
url = "http://127.0.0.1:25690"
s3 = boto3.client(
    "s3", endpoint_url=url, region_name="us-east-1", aws_access_key_id="test", aws_secret_access_key="test"
)
store = S3Store(
    "bucket", endpoint=url, access_key_id="test", secret_access_key="test", client_options={"allow_http": True}
)


def listed():
    return [item["path"] for item in store.list("backups").collect()]


s3.create_bucket(Bucket="bucket")
for key in ["backups/a", "backups/b"]:
    s3.put_object(Bucket="bucket", Key=key, Body=b"data")
print("obstore lists", listed())
assert listed() == ["backups/a", "backups/b"]

s3.put_object(Bucket="bucket", Key="backups//notes.txt", Body=b"data")
keys = [item["Key"] for item in s3.list_objects_v2(Bucket="bucket", Prefix="backups/")["Contents"]]
print("boto3 lists", keys)
assert len(keys) == 3
try:
    outcome = str(listed())
except Exception as error:
    outcome = str(error).splitlines()[0]
print("obstore:", outcome)
server.stop()
assert "contained empty path segment" in outcome
END
