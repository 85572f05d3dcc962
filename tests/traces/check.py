"""check.py FILE TRACE: prints a trace from the collector's file as a tree, and fails unless it
leads from kube-apiserver's request to the consensus of Tenure's transaction."""

import json
import sys
from pathlib import Path


def attributes(item):
    return {it["key"]: it["value"].get("stringValue") for it in item.get("attributes", [])}


spans = [
    span | {"service": attributes(resource["resource"])["service.name"]}
    # The last line may be incomplete.
    for line in Path(sys.argv[1]).read_text().split("\n")[:-1]
    for resource in json.loads(line)["resourceSpans"]
    for scope in resource["scopeSpans"]
    for span in scope["spans"]
]


def paths(parent_id, above):
    for span in spans:
        if span["traceId"] == sys.argv[2] and span.get("parentSpanId") == parent_id:
            name = f"{span['service']}: {span['name']} {attributes(span).get('key', '')}".strip()
            ms = (int(span["endTimeUnixNano"]) - int(span["startTimeUnixNano"])) / 1e6
            print(f"{ms:8.2f} ms {'  ' * len(above)}{name}")
            yield [*above, name]
            yield from paths(span["spanId"], [*above, name])


expected = [
    "apiserver: etcdserverpb.KV/Txn",
    "etcd: etcdserverpb.KV/Txn /registry/configmaps/default/traced",
    "etcd: consensus",
]
assert expected in [path[-3:] for path in paths("0000000000000001", [])]
assert all(it.get("parentSpanId") for it in spans if it["service"] == "etcd"), "a trace at rate 0"
