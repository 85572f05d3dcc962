"""A realm of MIT Kerberos, and ZooKeeper's clients in it."""

import os
import socket
import subprocess
from pathlib import Path

from tests.harness import programs
from tests.harness.processes import run
from tests.harness.waiting import eventually

DIRECTORY = Path(__file__).parent
REALM = "EXAMPLE.COM"
SERVICE = "zookeeper/127.0.0.1"


def is_listening(address):
    host, port = address.split(":")
    with socket.socket() as connection:
        return connection.connect_ex((host, int(port))) == 0


class Realm:
    """A running KDC with the principal `SERVICE`. Sets the environment for all later processes."""

    def __init__(self, sandbox, monkeypatch):
        self.sandbox = sandbox
        self.bin = programs.conda("krb5=1.22.2")
        programs.debian("libkrb5-dev", "libclang-dev")
        helper = programs.cargo("kerberos", "tenure-kerberos")
        # The KDC serves only TCP, because the sandbox reserves its port with a UDP socket.
        address = self.address = sandbox.address()
        self.config = sandbox.write(
            "krb5.conf",
            f"[libdefaults]\ndefault_realm = {REALM}\nrdns = false\nudp_preference_limit = 1\n"
            "dns_canonicalize_hostname = false\ndns_lookup_kdc = false\n"
            f"[realms]\n{REALM} = {{\nkdc = {address}\ndatabase_name = {sandbox.path}/principals\n"
            f'key_stash_file = {sandbox.path}/stash\nkdc_listen = ""\n'
            f"kdc_tcp_listen = {address}\n}}\n",
        )
        monkeypatch.setenv("KRB5_CONFIG", str(self.config))
        monkeypatch.setenv("KRB5_KDC_PROFILE", str(self.config))
        monkeypatch.setenv("KRB5RCACHEDIR", str(sandbox.path))
        monkeypatch.setenv("PATH", str(helper.parent), prepend=os.pathsep)
        run(self._program("kdb5_util"), "create", "-s", "-P", "master")
        self.keytab = self.add(SERVICE)
        self.start()

    def start(self):
        self.kdc = self.sandbox.start("kdc", self._program("krb5kdc"), "-n")
        eventually("the KDC runs", lambda: is_listening(self.address))

    def kadmin(self, *command):
        run(self._program("kadmin.local"), *command)

    def add(self, principal, keytab=None):
        """Creates a principal, and returns its keytab."""
        self.kadmin("addprinc", "-randkey", principal)
        self.kadmin("ktadd", "-k", keytab or self._file(principal, "keytab"), principal)
        return keytab or self._file(principal, "keytab")

    def ticket_cache(self, principal):
        cache = self._file(principal, "cache")
        run(self._program("kinit"), "-kt", self._file(principal, "keytab"), "-c", cache, principal)
        return cache

    def jaas_file(self, section, principal, extra=""):
        """Writes a JAAS file with the keytab of `principal`, and returns its path."""
        options = f'keyTab="{self._file(principal, "keytab")}" principal="{principal}@{REALM}"'
        module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true"
        text = f"{section} {{ {module} storeKey=true {options}; {extra} }};"
        return self.sandbox.write(self._file(principal, "jaas").name, text)

    def jvm_options(self, section, principal, service=SERVICE):
        return [
            f"-Djava.security.krb5.conf={self.config}",
            f"-Djava.security.auth.login.config={self.jaas_file(section, principal)}",
            *([f"-Dzookeeper.server.principal={service}"] if section == "Client" else []),
        ]

    def client(self, library, principal, servers, service=SERVICE):
        """Starts a client, and returns a function that returns its session id and identities."""
        if library == "java":
            options = self.jvm_options("Client", principal, service)
            class_path = programs.class_path("zookeeper")
            command = ["java", *options, "-cp", class_path, DIRECTORY / "Client.java"]
        else:
            python = programs.python_environment(DIRECTORY / "requirements.txt") / "python"
            cache = f"KRB5CCNAME={self.ticket_cache(principal)}"
            command = ["env", cache, python, DIRECTORY / "client.py"]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
        process = self.sandbox.enter_context(subprocess.Popen([*command, servers], **pipes))
        self.sandbox.callback(process.kill)

        def ask():
            process.stdin.write("\n")
            return process.stdout.readline().split()

        return ask

    def _file(self, principal, extension):
        return self.sandbox.path / f"{principal.replace('/', '_')}.{extension}"

    def _program(self, name):
        return next(
            it / name for it in (self.bin, self.bin.with_name("sbin")) if (it / name).exists()
        )
