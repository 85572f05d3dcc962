"""Which command lines and configuration files etcd and Tenure accept.

The tables are in tenure/tests, where unit tests also read them.
"""

import json
import re
from pathlib import Path

import pytest
import requests

from tests.harness import programs
from tests.harness.cluster import server_command
from tests.harness.processes import ROOT, output, run
from tests.harness.waiting import eventually

STARTED = {"etcd": "now serving peer/client/metrics", "tenure": 'INFO started|"msg":"started"'}


def table(name):
    """Returns the text of each row, with the expected outcome for each system."""
    rows = []
    for line in (ROOT / "tenure/tests" / name).read_text().splitlines():
        if line and not line.startswith("#"):
            of_etcd, of_tenure, text = line.split("\t")
            # A server that `fails` refuses to start after it has parsed its flags.
            of_etcd, of_tenure = (it.replace("fails", "refuses") for it in (of_etcd, of_tenure))
            expected = {"etcd": of_etcd, "tenure": of_tenure}
            rows.append(pytest.param(text, expected, id=text or "defaults"))
    return rows


class Server:
    """A server that gets exactly the given command line, unlike a member of a `Cluster`."""

    def __init__(self, sandbox, system):
        self.sandbox = sandbox
        self.system = system
        self.client_port = str(sandbox.port())
        self.peer_port = str(sandbox.port())
        self.url = f"http://127.0.0.1:{self.client_port}"
        peer_url = f"http://127.0.0.1:{self.peer_port}"
        self.defaults = {
            "name": "n",
            "data-dir": sandbox.path / "data",
            "initial-cluster": f"n={peer_url}",
            "listen-client-urls": self.url,
            "advertise-client-urls": self.url,
            "listen-peer-urls": peer_url,
            "initial-advertise-peer-urls": peer_url,
        }

    def outcome(self, *flags, env=None):
        """Runs the server, and returns "starts" or "refuses". Fails if it crashes."""
        command = [*server_command(self.system), *flags]
        process = self.sandbox.start("server", *command, env=env, cwd=self.sandbox.path)

        def observe():
            if not process.is_running():
                return "refuses"
            has_logged = re.search(STARTED[self.system], process.log())
            # With some flags, the line does not appear in the log.
            if has_logged or requests.get(f"{self.url}/version", timeout=1).ok:
                return "starts"
            return None

        outcome = eventually("the server starts or exits", observe, interval=0.02)
        if outcome == "refuses":
            # etcd refuses some flags with a Go panic, which exits with status 2.
            assert process.wait() in (1, 2)
            assert "panicked at" not in process.log()
        return outcome

    def outcome_with_file(self, text):
        return self.outcome(f"--config-file={self.sandbox.write('config.yml', text)}")


@pytest.mark.parametrize(("text", "expected"), table("etcd_3_7_3_flags.tsv"))
def test_command_line(sandbox, system, text, expected):
    """The server starts with a command line, or refuses it, as the table says."""
    server = Server(sandbox, system)
    text = text.replace("{c}", server.client_port).replace("{p}", server.peer_port)
    words = [word.replace(r"\x20", " ") for word in text.split()]
    env = {}
    while words and re.match(r"[A-Z]\w*=", words[0]):
        name, value = words.pop(0).split("=", 1)
        env[name] = value
    given = {word.partition("=")[0] for word in words}
    added = [f"--{name}={it}" for name, it in server.defaults.items() if f"--{name}" not in given]
    assert server.outcome(*added, *words, env=env) == expected[system]


@pytest.mark.parametrize(("text", "expected"), table("etcd_3_7_3_config_files.tsv"))
def test_configuration_file(sandbox, system, text, expected):
    """The server starts with a configuration file, or refuses it, as the table says."""
    server = Server(sandbox, system)
    lines = [f"{name}: '{value}'" for name, value in server.defaults.items()] + text.split(r"\n")
    assert server.outcome_with_file("\n".join(lines) + "\n") == expected[system]


@pytest.mark.parametrize(
    ("system", "module"),
    [
        ("tenure", "github.com/coreos/etcd@v3.3.27+incompatible"),
        ("tenure", "go.etcd.io/etcd/v3@v3.5.0"),
        ("tenure", "go.etcd.io/etcd/v3@v3.5.21"),
        ("tenure", "go.etcd.io/etcd/v3@v3.6.4"),
        ("tenure", "go.etcd.io/etcd/v3@v3.7.3"),
        # etcd 3.7 refuses some of the older samples.
        pytest.param("etcd", "go.etcd.io/etcd/v3@v3.7.3", marks=pytest.mark.control),
    ],
)
def test_sample_configuration_of_etcd(sandbox, system, module):
    """The server starts with the sample configuration file of a release of etcd."""
    server = Server(sandbox, system)
    download = json.loads(output("go", "mod", "download", "-json", module, cwd=sandbox.path))
    text = Path(download["Dir"], "etcd.conf.yml.sample").read_text()
    for pattern, replacement in {
        r"^initial-cluster:$": "initial-cluster: default=http://localhost:2380",
        r"^data-dir:.*": f"data-dir: {sandbox.path / 'data'}",
        r":2379\b": f":{server.client_port}",
        r":2380\b": f":{server.peer_port}",
    }.items():
        text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
    assert server.outcome_with_file(text) == "starts"


def test_every_flag_of_etcd_is_known():
    """The table of Tenure's parser has each flag in etcd's help."""
    usage = run(programs.etcd(), "--help")
    flags = set(re.findall(r"(?m)^\s+(--[a-z0-9-]+)", usage.stdout + usage.stderr))
    assert "--data-dir" in flags
    # The help of 3.7.3 still lists these flags, although its parser does not know them.
    flags -= {"--discovery", "--discovery-proxy"}
    source = (ROOT / "tenure/src/serve/etcd_flags.rs").read_text()
    known = {f"--{name}" for name in re.findall(r'\bflag\(\s*"([^"]+)"', source)}
    assert not flags - known
