"""A Kubernetes cluster of one node, with a real kubelet, containerd, kube-proxy and CoreDNS."""

import os
import re
import shutil
import socket
import string
from pathlib import Path
from unittest import mock

import requests

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.namespaces import private_mounts, private_network
from tests.harness.processes import Process, output, run
from tests.harness.sandbox import Sandbox
from tests.harness.waiting import eventually
from tests.helm.chart import helm
from tests.kubernetes.container import Container
from tests.kubernetes.images import build_images

VERSION = "1.34.3"
ADDRESS = "192.0.2.1"
ADDRESS_V6 = "2001:db8::1"
PKI = "/etc/kubernetes/pki"
KUBECONFIG = "/etc/kubernetes/super-admin.conf"
MANIFESTS = Path("/etc/kubernetes/manifests")
STATIC_PODS = Path("/etc/kubernetes/static-pods")
# The kubelet insists on these machine-wide settings, so it is shown files that have them.
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


def manifest_flags(component):
    """Returns the flags in kubeadm's manifest for a component of the control plane."""
    return re.findall("- (--.*)", (MANIFESTS / f"{component}.yaml").read_text())


def _install_programs():
    """Returns the directories with the programs of the node and of the cases."""
    programs.debian("containerd", "containernetworking-plugins", "iptables", "openssl", "runc")
    return [
        programs.go("tests", "./kubernetes/writer").parent,
        programs.etcdctl().parent,
        helm().parent,
        programs.conda(*(f"kubernetes-{part}={VERSION}" for part in ("server", "node", "client"))),
        programs.conda("coredns=1.8.4"),
        programs.conda("minio-server=2025.01.20.14.49.07"),
    ]


class Node:
    """A node without a connection to any network.

    From `start` until the sandbox closes, the calling thread shares the node's network and /etc,
    and has its programs on the PATH. Afterwards, only `logs` remains in `directory`.
    """

    def __init__(self, sandbox):
        self.sandbox = sandbox
        # In a container, the sandbox is on an overlay file system, which cannot hold another one.
        self.directory = programs.TARGET / "kubernetes" / sandbox.path.name
        self.logs = self.directory / "log"
        self.state = self.directory / "state"
        self.logs.mkdir(parents=True)
        self.state.mkdir()
        sandbox.callback(shutil.rmtree, self.state)
        # This closes after the container has stopped, so that nsenter can still reap etcd.
        self._store_sandbox = sandbox.enter_context(Sandbox())
        self.container = None
        self._daemons = []
        self._api = requests.Session()

    def start(self):
        path = ":".join(map(str, [*_install_programs(), os.environ["PATH"]]))
        build_images(self.state / "images")
        variables = {"PATH": path, "KUBECONFIG": KUBECONFIG, "KUBECACHEDIR": f"{self.state}/cache"}
        self.sandbox.enter_context(mock.patch.dict(os.environ, variables))
        self._enter_own_network()
        self._enter_own_etc()
        self.container = Container(self.sandbox)
        self.sandbox.callback(self._stop)
        self._isolate_container()
        self._start_containerd()
        self._start_control_plane()
        self._start_kubelet_and_proxy()
        self._start_dns()
        self._log_in()
        run("kubectl", "create", "--filename", self._config("storage-class.yaml"))

    def get(self, path):
        """Returns an object of the API server. kubectl costs too much for polling."""
        response = self._api.get(
            f"https://{ADDRESS}:6443{path}", verify=f"{PKI}/ca.crt", timeout=60
        )
        response.raise_for_status()
        return response.json()

    def ctr(self, *words):
        """Runs containerd's client, and returns its output."""
        return self.container.run("ctr", "--namespace=k8s.io", *words)

    def _enter_own_network(self):
        self.sandbox.enter_context(private_network())
        Path("/proc/sys/net/ipv6/conf/default/accept_dad").write_text("0")
        # Packets to a service need a route before they are translated.
        for command in (
            "link add uplink type veth peer name nowhere",
            "link set uplink up",
            "link set nowhere up",
            f"address add {ADDRESS}/24 dev uplink",
            f"address add {ADDRESS_V6}/64 dev uplink",
            "route add default dev uplink",
            "-6 route add default dev uplink",
        ):
            run("ip", *command.split())

    def _enter_own_etc(self):
        self.sandbox.enter_context(private_mounts())
        upper, work = self.state / "etc", self.state / "etc.work"
        upper.mkdir()
        work.mkdir()
        layers = f"lowerdir=/etc,upperdir={upper},workdir={work}"
        run("mount", "-t", "overlay", "-o", layers, "overlay", "/etc")
        run("rm", "-rf", "kubernetes", "cni", "containerd", "resolv.conf", "hosts", cwd="/etc")
        Path("/etc/resolv.conf").write_text(f"nameserver {ADDRESS}\n")
        Path("/etc/hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} node\n")

    def _isolate_container(self):
        inside = self.container.run
        inside("hostname", "node")
        (self.state / "lib").mkdir()
        inside("mount", "--bind", self.logs, "/var/log")
        inside("mount", "--bind", self.state / "lib", "/var/lib")
        inside("mount", "-t", "tmpfs", "tmpfs", "/run")
        for name, value in KERNEL_SETTINGS.items():
            inside("mount", "--bind", self.sandbox.write(name, f"{value}\n"), f"/proc/sys/{name}")
        inside("mount", "--make-rshared", "/")

    def _start_containerd(self):
        run("install", "-D", self._config("pods.conflist"), "/etc/cni/net.d/pods.conflist")
        self._start_daemon("containerd", "--config", self._config("containerd.toml"))
        self._wait("containerd serves", lambda: self.ctr("version"))
        for image in (self.state / "images").iterdir():
            self.ctr("images", "import", image)

    def _start_control_plane(self):
        config = self._config("kubeadm.yaml", version=VERSION)
        for phase in ("certs all", "kubeconfig all", "control-plane all", "etcd local"):
            self.container.run("kubeadm", "init", "phase", *phase.split(), "--config", config)
        etcd = self.container.command(programs.etcd())
        store = Cluster(self._store_sandbox, 1, "--unsafe-no-fsync", command=etcd, prefix="store")
        store.start()
        self._start_component("kube-apiserver", f"--etcd-servers={store.endpoints}")
        self._wait("the API server is ready", lambda: run("kubectl", "get", "--raw=/readyz"))
        plugins = "--flex-volume-plugin-dir=/var/lib/volume-plugins"
        self._start_component("kube-controller-manager", "--leader-elect=false", plugins)
        self._start_component("kube-scheduler", "--leader-elect=false")

    def _start_kubelet_and_proxy(self):
        STATIC_PODS.mkdir()
        oom_score_adj = int(Path("/proc/self/oom_score_adj").read_text())
        self._start_daemon(
            "kubelet",
            f"--config={self._config('kubelet.yaml', oom_score_adj=oom_score_adj)}",
            "--kubeconfig=/etc/kubernetes/kubelet.conf",
            f"--node-ip={ADDRESS},{ADDRESS_V6}",
        )
        is_ready = ["kubectl", "wait", "--for=condition=Ready", "node/node"]
        self._wait("the node is ready", lambda: run(*is_ready))
        self._start_daemon(
            "kube-proxy",
            f"--kubeconfig={KUBECONFIG}",
            "--conntrack-max-per-core=0",
            f"--oom-score-adj={oom_score_adj}",
        )

    def _start_dns(self):
        context = output("kubectl", "config", "current-context")
        config = self._config("Corefile", kubeconfig=KUBECONFIG, context=context)
        self._start_daemon("coredns", "-conf", config)
        name = "kubernetes.default.svc.cluster.local"
        self._wait("CoreDNS serves", lambda: socket.gethostbyname(name))

    def _log_in(self):
        template = "{{range (index .users 0).user}}{{base64decode .}}{{end}}"
        pem = output("kubectl", "config", "view", "--raw", f"--output=go-template={template}")
        self._api.cert = str(self.sandbox.write("administrator.pem", pem))

    def _config(self, name, **values):
        """Fills in a template of the directory `config`, and returns the path of the result."""
        template = string.Template((Path(__file__).parent / "config" / name).read_text())
        return self.sandbox.write(name, template.substitute(values, address=ADDRESS))

    def _start_component(self, name, *flags):
        """Runs the command of one of kubeadm's manifests as a process."""
        stock_flags = [flag for flag in manifest_flags(name) if not flag.startswith("--etcd-")]
        self._start_daemon(name, *stock_flags, *flags)

    def _start_daemon(self, program, *flags):
        command = self.container.command(program, *flags)
        self._daemons.append(Process(command, self.logs / f"{program}.log"))

    def _wait(self, what, condition):
        def check():
            for daemon in self._daemons:
                daemon.check_running()
            return condition()

        eventually(what, check, seconds=300, interval=2)

    def _stop(self):
        self._api.close()
        self.container.stop()
        for daemon in self._daemons:
            daemon.wait(60)
