"""A private network with a name server, a proxy, two silent addresses and a slow link."""

import socket

from tests.harness import programs
from tests.harness.namespaces import private_mounts, private_network
from tests.harness.processes import run
from tests.harness.waiting import eventually

STORE = "10.1.0.1"
STORE_IPV6 = "2001:db8::1"
# Packets to these two addresses are dropped.
SILENT = "10.1.0.2"
SILENT_IPV6 = "2001:db8::2"
# Another address of the store, which getaddrinfo sorts after SILENT.
STORE_SECOND = "10.2.0.1"
PROXY = f"http://user:secret@{STORE}:3128"
DEAD_PROXY = f"http://{STORE}:1"


class Network:
    """Moves the calling thread into the network until the sandbox is closed. Needs root."""

    def __init__(self, sandbox):
        programs.debian("dnsmasq-base", "tinyproxy-bin")
        self.sandbox = sandbox
        # The prefix of a command that reaches the store at 400 kbit/s.
        self.behind_slow_link = ["nsenter", f"--net={sandbox.path}/far"]
        sandbox.enter_context(private_network())
        sandbox.enter_context(private_mounts())
        self._create_links()
        self.name_server = self._start_name_server()
        self._start_proxy()

    def use_name_servers(self, *addresses):
        self.sandbox.write("resolv.conf", "".join(f"nameserver {it}\n" for it in addresses))

    def _create_links(self):
        commands = f"""
            ip address add 169.254.169.254 dev lo
            ip address add 169.254.170.2 dev lo
            touch far
            unshare --net=far ip link set lo up
            ip link add near0 type veth peer name far0 netns ./far
            ip address add {STORE}/24 dev near0
            ip address add {STORE_IPV6}/64 dev near0 nodad
            ip link set near0 up
            nsenter --net=far ip address add 10.1.0.3/24 dev far0
            nsenter --net=far ip link set far0 up
            ip neighbour add {SILENT} lladdr 02:00:00:00:00:01 dev near0
            ip neighbour add {SILENT_IPV6} lladdr 02:00:00:00:00:01 dev near0
            ip address add {STORE_SECOND} dev lo
            ip route replace local {STORE_SECOND} dev lo src {STORE} table local
            tc qdisc add dev near0 root tbf rate 400kbit burst 8k latency 500ms
            nsenter --net=far tc qdisc add dev far0 root tbf rate 400kbit burst 8k latency 500ms
        """
        for command in commands.strip().splitlines():
            run(*command.split(), cwd=self.sandbox.path)

    def _start_name_server(self):
        self.use_name_servers(STORE)
        run("mount", "--bind", self.sandbox.path / "resolv.conf", "/etc/resolv.conf")
        process = self.sandbox.start(
            "dns",
            "dnsmasq",
            *"--no-daemon --conf-file=/dev/null --no-resolv --no-hosts --log-queries".split(),
            "--local=/#/",
            f"--address=/store.test/amazonaws.com/amazonaws.com.cn/{STORE}",
            f"--host-record=dual.test,{STORE},{SILENT_IPV6}",
            f"--host-record=twice.test,{SILENT}",
            f"--host-record=twice.test,{STORE_SECOND}",
        )
        process.wait_for_log("started")
        return process

    def _start_proxy(self):
        config = f"Listen {STORE}\nPort 3128\nBasicAuth user secret\n"
        path = self.sandbox.write("proxy.conf", config)
        # Only the proxy can resolve hidden.test.
        hosts = self.sandbox.write("hosts", f"{STORE} hidden.test\n")
        with private_mounts():
            run("mount", "--bind", hosts, "/etc/hosts")
            self.sandbox.start("proxy", "tinyproxy", "-d", "-c", path)
        eventually("the proxy listens", lambda: socket.create_connection((STORE, 3128))).close()
