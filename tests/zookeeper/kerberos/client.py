"""For each line of input, prints the id of a kazoo session and its identities, or an error.

Usage: client.py SERVERS. The ticket cache has the client's credentials.
"""

import sys

from kazoo.client import KazooClient
from kazoo.security import CREATOR_ALL_ACL

retry = {"max_tries": -1, "max_delay": 1}
options = {"sasl_options": {"mechanism": "GSSAPI", "service": "zookeeper"}, "timeout": 40}
client = KazooClient(sys.argv[1], connection_retry=retry, command_retry=retry, **options)
client.start(60)
for _ in sys.stdin:
    path = client.retry(client.create, "/who-", acl=CREATOR_ALL_ACL, sequence=True)
    acl, _ = client.retry(client.get_acls, path)
    print(client.client_id[0], *[f"{it.id.scheme}:{it.id.id}" for it in acl], flush=True)
