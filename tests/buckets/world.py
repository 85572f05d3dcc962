"""The network and the servers of cases.py. They end with the PID namespace that `run` creates."""

import os
import shlex
import ssl
import subprocess
import time
import urllib.request
from pathlib import Path

WORK = Path.cwd()
REGION = "eu-central-1"
STORE = "10.1.0.1"
SILENT = "10.1.0.2"
KEYS = {"AWS_ACCESS_KEY_ID": "first", "AWS_SECRET_ACCESS_KEY": "first-secret"}
# The domains below which MinIO takes the first label as a bucket. Amazon's resolve to it too.
DOMAINS = [
    "store.test",
    f"s3.{REGION}.amazonaws.com",
    f"s3.dualstack.{REGION}.amazonaws.com",
    f"s3-fips.{REGION}.amazonaws.com",
    "s3-accelerate.amazonaws.com",
    "s3.cn-north-1.amazonaws.com.cn",
]


def shell(script, **options):
    done = subprocess.run(["sh", "-ec", script], capture_output=True, **options)
    assert done.returncode == 0, f"{script}: {done.stderr.decode()}"
    return done.stdout


def spawn(name, command, **options):
    with open(f"{name}.log", "a") as log:
        return subprocess.Popen(shlex.split(command), stdout=log, stderr=log, **options)


def eventually(condition, seconds=60):
    deadline = time.monotonic() + seconds
    while True:
        try:
            return condition()
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(0.5)


def start_network():
    """Creates the store's addresses, two that drop packets, and a namespace behind a slow link."""
    use_name_servers(STORE)
    Path("hosts").write_text(f"{STORE} hidden.test\n")
    Path("proxy.conf").write_text(f"Listen {STORE}\nPort 3128\nBasicAuth user secret\n")
    shell(f"""
        mount --bind resolv.conf /etc/resolv.conf
        ip link set lo up
        ip address add 169.254.169.254 dev lo
        ip address add 169.254.170.2 dev lo
        touch far
        unshare --net=far ip link set lo up
        ip link add near0 type veth peer name far0 netns {WORK}/far
        ip address add {STORE}/24 dev near0
        ip address add 2001:db8::1/64 dev near0 nodad
        ip link set near0 up
        nsenter --net=far ip address add 10.1.0.3/24 dev far0
        nsenter --net=far ip link set far0 up
        ip neighbour add {SILENT} lladdr 02:00:00:00:00:01 dev near0
        ip neighbour add 2001:db8::2 lladdr 02:00:00:00:00:01 dev near0
        ip address add 10.2.0.1 dev lo
        ip route replace local 10.2.0.1 dev lo src {STORE} table local
        tc qdisc add dev near0 root tbf rate 400kbit burst 8k latency 500ms
        nsenter --net=far tc qdisc add dev far0 root tbf rate 400kbit burst 8k latency 500ms
    """)
    spawn(
        "dns",
        "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --log-queries --local=/#/"
        f" --address=/store.test/amazonaws.com/amazonaws.com.cn/{STORE}"
        f" --host-record=dual.test,{STORE},2001:db8::2"
        f" --host-record=twice.test,{SILENT} --host-record=twice.test,10.2.0.1",
    )
    # Only the proxy can resolve hidden.test.
    spawn("proxy", "unshare -m sh -c 'mount --bind hosts /etc/hosts && tinyproxy -d -c proxy.conf'")


def use_name_servers(*addresses):
    Path("resolv.conf").write_text("".join(f"nameserver {it}\n" for it in addresses))


class Minio:
    """MinIO on port 443. Each start has a new CA, which replaces the file ca.crt."""

    process = None

    def restart(self, keys):
        if self.process:
            self.process.kill()
            self.process.wait()
        hosts = ["hidden.test", "dual.test", "twice.test", f"sts.{REGION}.amazonaws.com"]
        hosts += DOMAINS + [f"*.{domain}" for domain in DOMAINS]
        names = ",".join([f"IP:{STORE}", "IP:2001:db8::1"] + [f"DNS:{host}" for host in hosts])
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1"
        shell(f"""
            mkdir -p certs
            {new} -subj /CN=ca -keyout ca.key -out ca.crt -addext keyUsage=keyCertSign
            {new} -subj /CN=store -keyout certs/private.key -out certs/public.crt -CA ca.crt \
                -CAkey ca.key -addext basicConstraints=CA:FALSE -addext 'subjectAltName={names}'
        """)
        variables = {
            "PATH": os.environ["PATH"],
            "HOME": WORK,
            "MINIO_ROOT_USER": keys["AWS_ACCESS_KEY_ID"],
            "MINIO_ROOT_PASSWORD": keys["AWS_SECRET_ACCESS_KEY"],
            "MINIO_DOMAIN": ",".join(DOMAINS),
            "MINIO_BROWSER": "off",
            "MINIO_UPDATE": "off",
            "MINIO_IDENTITY_OPENID_CONFIG_URL": f"http://{STORE}/openid",
            "MINIO_IDENTITY_OPENID_CLIENT_ID": "tenure",
            "MINIO_IDENTITY_OPENID_ROLE_POLICY": "readwrite",
        }
        command = "minio server data --address :443 --certs-dir certs"
        self.process = spawn("minio", command, env=variables)
        health = f"https://{STORE}/minio/health/cluster"
        direct = urllib.request.ProxyHandler({})
        opener = urllib.request.build_opener(direct, urllib.request.HTTPSHandler(context=trust()))
        eventually(lambda: opener.open(health))


def trust():
    return ssl.create_default_context(cafile="ca.crt")
