"""moments.py TENURE DIRECTORY STORE_PID COUNT: see `run`. The variables say where the backup is.

Changes keys, leases, users and znodes on three members, and records all of them at COUNT moments. Meanwhile leaders are killed, and the
object store is stopped. Then the members are destroyed, and each moment is restored by its time, started, and compared.
"""

import datetime
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time

tenure, work, store, count = sys.argv[1], sys.argv[2], int(sys.argv[3]), int(sys.argv[4])
seed = int(os.environ.get("SEED", random.randrange(1 << 32)))
print("seed", seed, flush=True)
random.seed(seed)
members = {}


def cluster_flags(number, size):
    peer = lambda number: f"http://127.0.0.1:{25520 + number}"
    founders = ",".join(f"n{other}={peer(other)}" for other in range(1, size + 1))
    return ["--name", f"n{number}", "--data-dir", f"{work}/n{number}", "--initial-cluster", founders, "--initial-advertise-peer-urls", peer(number)]


def start(number, size, *flags, env=None):
    client = f"http://127.0.0.1:{25500 + number}"
    ports = ["--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", f"http://127.0.0.1:{25520 + number}"]
    ports += ["--listen-zookeeper-urls", f"tcp://127.0.0.1:{25580 + number}", "--bcrypt-cost", "4"]
    with open(f"{work}/n{number}.log", "a") as log:
        members[number] = subprocess.Popen([tenure, "serve", *cluster_flags(number, size), *ports, *flags], stderr=log, env=env)


def destroy():
    for number, process in members.items():
        process.kill()
        process.wait()
        shutil.rmtree(f"{work}/n{number}")
    members.clear()


def insist(command):
    deadline = time.monotonic() + 120
    while (result := subprocess.run(command, capture_output=True, text=True)).returncode != 0:
        assert time.monotonic() < deadline, f"{command}: {result.stderr}"
        time.sleep(0.05)
    return result.stdout


def ctl(*words):
    return [tenure, *words, "--endpoints", ",".join(f"127.0.0.1:{25500 + number}" for number in members)]


def zk(*words):
    return [tenure, "zk", "--server", "127.0.0.1:25581", *words]


def dump():
    keys = json.loads(insist(ctl("get", "", "--prefix", "-w", "json"))).get("kvs")
    znodes = insist([sys.executable, "tests/zookeeper/imported.py", "dump", "127.0.0.1:25581"])
    return keys, sorted(insist(ctl("lease", "list")).splitlines()), insist(ctl("user", "list")), znodes


def change(leases):
    name, value = f"k{random.randrange(30)}", random.randbytes(random.choice([4, 4, 3000])).hex()
    kind = random.randrange(9)
    if kind == 0:
        leases.append(insist(ctl("lease", "grant", "3600")).split()[1])
    # These may be refused, which is as good a history as any.
    command = [
        lambda: ctl("put", name, value, "--lease", leases[-1]),
        lambda: ctl("lease", "revoke", random.choice(leases or ["1"])),
        lambda: ctl("del", "--prefix", name),
        lambda: ctl("user", *random.choice([["add", f"{name}:secret"], ["delete", name]])),
        lambda: zk("create", f"/{name}", value),
        lambda: zk(*random.choice([["set", f"/{name}", value], ["delete", f"/{name}"]])),
        *[lambda: ctl("put", name, value)] * 3,
    ][kind]()
    subprocess.run(command, capture_output=True)


def record():
    flags = ["--backup-interval", "500ms", "--snapshot-count", "20", "--snapshot-catchup-entries", "2"]
    for number in 1, 2, 3:
        start(number, 3, *flags)
    insist([tenure, "backup", "list"])
    moments, leases, kills = [], [], 0
    for turn in range(count):
        if turn % 20 in (5, 14):
            os.kill(store, signal.SIGSTOP if turn % 20 == 5 else signal.SIGCONT)
        for _ in range(8):
            change(leases)
        if turn % 4 == 3:
            statuses = json.loads(insist(ctl("endpoint", "status", "-w", "json")))
            for number, status in zip(members, statuses):
                if status["Status"]["leader"] == status["Status"]["header"]["member_id"]:
                    members[number].kill()
                    members[number].wait()
                    start(number, 3, *flags)
                    kills += 1
            insist(ctl("endpoint", "health"))
        state = dump()
        time.sleep(0.1)
        moments.append((datetime.datetime.now().astimezone().isoformat(), state))
        time.sleep(0.1)
    os.kill(store, signal.SIGCONT)
    revision = json.loads(insist(ctl("put", "end", "", "-w", "json")))["header"]["revision"]
    ranges = insist(["sh", "-c", f'"$0" backup list | tee /dev/stderr | grep -q " to {revision}$" && "$0" backup list', tenure])
    assert len(ranges.splitlines()) == 2, f"there is a gap:\n{ranges}"
    print(f"ok: no gap after {kills} leaders were killed", flush=True)
    return moments


try:
    moments = record()
    destroy()
    insist([tenure, "backup", "verify"])
    without_backup = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_BACKUP")}
    for at, expected in moments:
        subprocess.run([tenure, "backup", "restore", "--to", at, *cluster_flags(1, 1)], check=True, stdout=subprocess.DEVNULL)
        start(1, 1, env=without_backup)
        assert (found := dump()) == expected, f"at {at}:\n{found}\nis not\n{expected}"
        destroy()
    print(f"ok: {count} moments have exactly the recorded keys, leases, users and znodes")
finally:
    os.kill(store, signal.SIGCONT)
    destroy()
