"""The AdminServer's commands, compared with ZooKeeper's responses."""

import requests

from tests.harness import programs
from tests.harness.cluster import Cluster
from tests.harness.waiting import eventually
from tests.harness.zookeeper import Ensemble
from tests.zookeeper import wire

NAMES = """conf configuration config cons connections dump envi environment env isro is_read_only
mntr monitor ruok srvr server_stats stat stats wchs watch_summary wchc watches wchp watches_by_path
unknown""".split()
# The keys that describe ZooKeeper's files or its TLS connections.
MISSING = {
    *("data_dir", "data_log_dir", "client_port_listen_backlog", "data_dir_size", "log_dir_size"),
    *("non_mtlsremote_conn_count", "non_mtlslocal_conn_count"),
}


def start(sandbox, system, *flags):
    """Returns three servers, each with the attribute `admin_url`."""
    if system == "tenure":
        servers = Cluster(sandbox, 3, *flags, zookeeper=True)
    else:
        config = {"admin.enableServer": "true", "admin.serverAddress": "127.0.0.1"}
        class_path = programs.class_path("zookeeper,admin-server")
        servers = Ensemble(sandbox, 3, "-cp", class_path, config=config)
    for server in servers.members:
        port = sandbox.port()
        server.admin_url = f"http://127.0.0.1:{port}"
        if system == "tenure":
            server.flags.append(f"--listen-zookeeper-admin-urls={server.admin_url}")
        else:
            server.config["admin.serverPort"] = port
    return servers.start()


def command(server, name):
    response = requests.get(f"{server.admin_url}/commands/{name}", timeout=30)
    assert (response.status_code, response.headers["content-type"]) == (200, "application/json")
    return response.json()


def shape(value, session):
    """Replaces each scalar with its type. Keeps the id of `session` recognizable."""
    if isinstance(value, dict):
        pairs = [(key, it) for key, it in value.items() if key not in MISSING]
        return {key.replace(str(session.id), "ID"): shape(it, session) for key, it in pairs}
    if isinstance(value, list):
        return [shape(it, session) for it in value]
    return "ID" if value == session.id else type(value).__name__.replace("float", "int")


def responses(server):
    session = wire.Session(server.zookeeper_address)
    session.create("/held", mode=wire.EPHEMERAL)
    session.call(wire.GET_DATA, "/held", True)
    found = {name: eventually(name, lambda name=name: command(server, name)) for name in NAMES}
    found["dump"]["expiry_time_to_session_ids"] = {}
    return {name: (it["command"], it["error"], shape(it, session)) for name, it in found.items()}


def test_responses_have_zookeepers_keys_and_types(sandbox):
    zookeeper = start(sandbox, "zookeeper")
    expected = responses(zookeeper.leader())
    zookeeper.kill()
    found = responses(start(sandbox, "tenure", "--zookeeper-4lw-whitelist=*").leader())
    for name in NAMES:
        main_name, error, keys = expected[name]
        if main_name in ("environment", "monitor"):
            shared = keys.keys() & found[name][2].keys()
            assert len(shared) >= {"environment": 4, "monitor": 50}[main_name]
            keys = found[name][2] | {key: keys[key] for key in shared}
        assert found[name] == (main_name, error, keys)


def test_a_server_without_a_quorum_reports_an_error(sandbox, zookeeper_system):
    first, *others = start(sandbox, zookeeper_system).members
    text = eventually("it serves", lambda: requests.get(f"{first.admin_url}/commands/ruok").text)
    assert '"error" : null' in text
    assert '<a href="/commands/monitor">' in requests.get(f"{first.admin_url}/commands").text
    for server in others:
        server.kill()
    error = eventually("there is an error", lambda: command(first, "ruok")["error"])
    assert error == "This ZooKeeper instance is not currently serving requests"


def test_sessions_and_paths_need_the_whitelist(sandbox):
    server = start(sandbox, "tenure", "--zookeeper-4lw-whitelist=srvr").members[0]
    assert command(server, "monitor")["error"] is None
    for name in ("connections", "dump", "watches", "watches_by_path"):
        assert "whitelist" in command(server, name)["error"]
