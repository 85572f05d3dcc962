"""Stands in for one etcd with a follower of three members.

    follower.py TENURE ETCD_FLAGS...

Kubernetes' tests start `etcd`, wait for its client socket, and stop it with SIGTERM. The member
with that socket starts only after the other two have elected a leader.
"""

import os
import signal
import socket
import subprocess
import sys
import time
import urllib.request
from pathlib import Path

NAMES = ["follower", "first", "second"]


def free_url():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"http://127.0.0.1:{listener.getsockname()[1]}"


def is_leader(url):
    try:
        with urllib.request.urlopen(f"{url}/metrics", timeout=5) as response:
            return b"\netcd_server_is_leader 1" in response.read()
    except OSError:
        return False


def main(tenure, *flags):
    peer_urls = {name: free_url() for name in NAMES}
    client_urls = {name: free_url() for name in NAMES[1:]}
    directory = Path(flags[flags.index("--data-dir") + 1])
    cluster = ",".join(f"{name}={url}" for name, url in peer_urls.items())

    def start(name, *own_flags):
        # As in etcd, the last occurrence of a flag counts.
        command = [tenure, *flags, f"--name={name}", f"--data-dir={directory / name}"]
        command += [f"--initial-cluster={cluster}", "--bootstrap-with-majority"]
        command.append(f"--listen-peer-urls={peer_urls[name]}")
        command.append(f"--initial-advertise-peer-urls={peer_urls[name]}")
        return subprocess.Popen([*command, *own_flags])

    def others_lead():
        return any(map(is_leader, client_urls.values()))

    members = [start(name, f"--listen-client-urls={url}") for name, url in client_urls.items()]
    while not others_lead():
        time.sleep(0.05)
    members.append(start("follower"))
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
    signal.sigwait([signal.SIGTERM])
    with open(os.environ["ROLES_FILE"], "a") as roles:
        print("follower" if others_lead() else "unknown", file=roles)
    for member in members:
        member.kill()
        member.wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
