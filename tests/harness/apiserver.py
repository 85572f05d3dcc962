"""kube-apiserver as a client of a cluster."""

import requests

from tests.harness import programs
from tests.harness.processes import run
from tests.harness.waiting import eventually

CONFIG_MAPS = "api/v1/namespaces/default/configmaps"
TOKEN = "test"


def install_apiserver():
    """Installs kube-apiserver, and returns its path. Needs micromamba."""
    programs.debian("openssl")
    return programs.conda("kubernetes-server=1.34.3") / "kube-apiserver"


class ApiServer:
    """A running kube-apiserver that stores its objects at the URLs `endpoints`."""

    def __init__(self, sandbox, endpoints, *flags, name="apiserver", program=None):
        program = program or install_apiserver()
        port = sandbox.port()
        tokens = sandbox.write(f"{name}/tokens", f"{TOKEN},admin,1,system:masters\n")
        key = tokens.with_name("accounts.key")
        run("openssl", "genrsa", "-out", key, 2048)
        self.url = f"https://127.0.0.1:{port}"
        self.certificate = tokens.with_name("apiserver.crt")
        self._session = sandbox.enter_context(requests.Session())
        self.process = sandbox.start(
            name,
            program,
            f"--etcd-servers={endpoints}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={port}",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={tokens.parent}",
            f"--token-auth-file={tokens}",
            "--service-account-issuer=test",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            *flags,
        )
        eventually(f"{name} serves", lambda: self.get("api/v1/namespaces/default"), interval=1)

    def request(self, method, path, headers=None, timeout=90, **options):
        """Returns the response to a request. Raises an `OSError` unless it succeeds."""
        self.process.check_running()
        response = self._session.request(
            method,
            f"{self.url}/{path}",
            headers={"Authorization": f"Bearer {TOKEN}"} | (headers or {}),
            verify=str(self.certificate),
            timeout=timeout,
            **options,
        )
        response.raise_for_status()
        return response

    def get(self, path, **options):
        return self.request("GET", path, **options)

    def create_config_map(self, name, **options):
        return self.request("POST", CONFIG_MAPS, json={"metadata": {"name": name}}, **options)

    def config_maps(self, **parameters):
        """Returns the names of the ConfigMaps in the default namespace."""
        items = self.get(CONFIG_MAPS, params=parameters).json()["items"]
        return [item["metadata"]["name"] for item in items]
