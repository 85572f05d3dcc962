"""A cluster whose members run on separate machines of a private network.

Machine N is the network namespace nN, with the addresses 10.9.0.N and fd09::N. The namespace of the
case has the bridge, at 10.9.0.254, and runs the clients, the name server and the proxy.
"""

import functools
import json
import secrets
from pathlib import Path

from tests.harness import programs
from tests.harness.certificates import Certificates
from tests.harness.cluster import Cluster, Member, server_command
from tests.harness.namespaces import private_mounts, private_network
from tests.harness.processes import run
from tests.harness.waiting import eventually

HUB = "10.9.0.254"
PACKAGES = ("curl", "dnsmasq-base", "haproxy", "nftables", "openssl", "python3-seccomp")

within_a_minute = functools.partial(eventually, seconds=60, interval=0.5)


def ip(*commands):
    """Runs commands of `ip` in the namespace of the case."""
    run("ip", "-batch", "-", input="\n".join(commands))


def wait_serving(*machines):
    """Waits until each machine has served a write and a linearizable read."""
    for machine in machines:
        machine.retry_ctl("put", "key", machine.name)
        machine.retry_ctl("get", "key")


class Machine(Member):
    """A network namespace, and the member that can run in it."""

    def __init__(self, network, number):
        super().__init__(network, f"n{number}")
        self.number = number
        self.ipv4 = f"10.9.0.{number}"
        self.ipv6 = f"fd09::{number}"
        self.host_name = f"{self.name}.cluster.test"
        self.bridge_port = f"port{number}"
        self.address = f"{self.ipv4}:2379"
        self.url = f"http://{self.address}"
        self.peer_url = f"http://{self.ipv4}:2380"
        # This is a tmpfs, so all delays are those of the network.
        self.data_dir = Path("/run", self.name)
        self.use_system(network.system)
        ip(
            f"netns add {self.name}",
            f"link add {self.bridge_port} master hub up type veth peer eth0 netns {self.name}",
        )
        self.ip(
            "link set lo up",
            "link set eth0 up",
            f"address add {self.ipv4}/24 dev eth0",
            f"address add {self.ipv6}/64 dev eth0 nodad",
        )

    def run(self, *command, **options):
        return run("ip", "netns", "exec", self.name, *command, **options)

    def ip(self, *commands):
        self.run("ip", "-batch", "-", input="\n".join(commands))

    def enable_sysctl(self, name):
        self.run("tee", Path("/proc/sys", *name.split(".")), input="1")

    def filter(self, hook, rule):
        """Adds a rule to the firewall. `hook` is "input" or "output"."""
        chain = f"chain {hook} {{ type filter hook {hook} priority 0; {rule}; }}"
        self.run("nft", "--file=-", input=f"table inet test {{ {chain}; }}\n")

    def clear_firewall(self):
        self.run("nft", "flush ruleset")

    def use_system(self, system):
        """Selects "tenure" or "etcd" for the next start."""
        self.command = ["ip", "netns", "exec", self.name, *server_command(system)]

    def use_https(self):
        self.peer_url = self.peer_url.replace("http:", "https:")

    def start(self, *flags, **options):
        scheme = self.peer_url.partition(":")[0]
        clients = "--listen-client-urls=http://0.0.0.0:2379"
        peers = f"--listen-peer-urls={scheme}://0.0.0.0:2380"
        return super().start(clients, peers, *flags, **options)

    def start_as(self, other):
        """Starts a member here that has the name and the peer URL of the machine `other`."""
        self.peer_url = other.peer_url
        return self.start(f"--name={other.name}")

    def retry_ctl(self, *arguments, endpoints=None):
        """Repeats a client command until it succeeds. Fails at once if the member exits."""

        def succeeds():
            self.process.check_running()
            return run(*self.cluster.ctl_command(*arguments, endpoints=endpoints or self.url))

        within_a_minute(f"{self.name} serves `{' '.join(arguments)}`", succeeds)

    def wait_for_log(self, text):
        self.process.wait_for_log(text, seconds=60)

    def status(self):
        return json.loads(self.ctl("endpoint", "status", "--write-out=json"))[0]["Status"]

    def member_id(self):
        return format(self.status()["header"]["member_id"], "x")

    def take_leadership(self):
        self.retry_ctl("move-leader", self.member_id(), endpoints=self.cluster.endpoints)

    def put_megabyte(self, key):
        self.ctl("put", key, input=secrets.token_urlsafe(750_000))

    def relayed_peers(self):
        """Returns the number of peers that the member reaches through a relay."""
        metrics = self.metrics()
        return sum(metrics[name] for name in metrics if name.startswith("tenure_peer_relayed{"))


class Network(Cluster):
    """Machines with members that do not run until `start`.

    The calling thread stays in the network until the sandbox closes, and cannot download there.
    """

    def __init__(self, sandbox, system, size=3):
        super().__init__(sandbox, 0, system=system)
        self.system = system
        self._proxy = None
        programs.tenure()
        programs.debian(*PACKAGES)
        sandbox.enter_context(private_network())
        sandbox.enter_context(private_mounts())
        self._isolate_files()
        ip(
            "link add hub address 02:00:00:00:00:fe up type bridge",
            f"address add {HUB}/24 dev hub",
            "address add fd09::fe/64 dev hub nodad",
        )
        self.members = [Machine(self, number) for number in range(1, size + 1)]

    def wait_healthy(self):
        wait_serving(*self.members)

    def term(self):
        return self.members[0].status()["raftTerm"]

    def use_name_servers(self, *addresses):
        return self.sandbox.write("resolv.conf", "".join(f"nameserver {it}\n" for it in addresses))

    def use_names(self, ipv4=False, ipv6=False):
        """Puts names into the peer URLs, and serves the chosen kinds of address for them."""
        records = []
        for member in self.members:
            member.peer_url = f"http://{member.host_name}:2380"
            if ipv4:
                records.append(f"--host-record={member.host_name},{member.ipv4}")
            if ipv6:
                records.append(f"--host-record={member.host_name},{member.ipv6}")
        flags = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"]
        flags += ["--local=/test/", f"--listen-address={HUB}", "--bind-interfaces"]
        self.sandbox.start("dnsmasq", "dnsmasq", *flags, *records).wait_for_log("started")

    def use_proxy(self, mode, timeout="60s"):
        """Puts HAProxy in front of the peer ports, in the mode "tcp" or "http".

        A second call replaces the process, which closes all connections.
        """
        lines = ["global", "maxconn 200", "defaults", f"mode {mode}", "option independent-streams"]
        lines += [f"timeout {kind} {timeout}" for kind in ("connect", "client", "server")]
        for member in self.members:
            address = f"{HUB}:{2380 + member.number}"
            member.peer_url = f"http://{address}"
            lines += [f"listen {member.name}", f"bind {address}", f"server peer {member.ipv4}:2380"]
        command = ["haproxy", "-f", self.sandbox.write("haproxy.cfg", "\n".join(lines) + "\n")]
        if previous := self._proxy:
            self._proxy = self.sandbox.start("haproxy", *command, "-st", previous.pid)
            previous.wait(60)
        else:
            self._proxy = self.sandbox.start("haproxy", *command)

    def use_shared_certificate(self, alternative_names):
        """Gives all members the same peer certificate, without changing their URLs."""
        self.flags += _peer_tls_flags(Certificates(self.sandbox.path), "peer", alternative_names)

    def use_own_certificates(self):
        """Gives each member an https URL, and a certificate for its address alone."""
        authority = Certificates(self.sandbox.path)
        for member in self.members:
            member.use_https()
            member.flags += _peer_tls_flags(authority, member.name, [f"IP:{member.ipv4}"])

    def _isolate_files(self):
        resolver = Path("/etc/resolv.conf").resolve()
        # `ip netns` keeps its namespaces in /run, so they end with this mount.
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        if resolver.is_relative_to("/run"):
            run("install", "-D", "/dev/null", resolver)
        run("mount", "--bind", self.use_name_servers(HUB), resolver)


def _peer_tls_flags(authority, name, alternative_names):
    cert, key = authority.issue(name, name, alternative_names)
    return [
        f"--peer-cert-file={cert}",
        f"--peer-key-file={key}",
        f"--peer-trusted-ca-file={authority.ca}",
    ]
