"""Runs the program of a client library, and disrupts the cluster when the program asks for it.

A program takes the members' addresses as its argument. When it prints the line `kill`, the driver
causes the next disruption, and then writes the line `killed` to the program's standard input. All
other lines are the program's report. These environment variables configure a program:

- SUITE_CA, SUITE_USER and SUITE_PASSWORD make it use TLS and authenticate.
- SUITE_EXPIRY or CUT_OFF select the checks for expiring tokens or for members without peers.
"""

import contextlib
import subprocess

from tests.harness.cluster import Cluster

PASSWORD = "secret"
TIME_LIMIT_SECONDS = 180


def new_cluster(sandbox, secure, system="tenure"):
    """Returns three members that do not run yet. With `secure`, clients and peers use TLS."""
    cluster = Cluster(sandbox, system=system, tls=secure)
    if secure:
        # The clients have passwords instead of certificates.
        tls = cluster.certificates
        cluster.client_flags = [f"--cacert={tls.ca}"]
        cluster.flags = [
            f"--cert-file={tls.cert}",
            f"--key-file={tls.key}",
            f"--peer-cert-file={tls.cert}",
            f"--peer-key-file={tls.key}",
            f"--peer-trusted-ca-file={tls.ca}",
            "--bcrypt-cost=4",
        ]
    return cluster


def enable_authentication(cluster):
    """Enables authentication, and returns the environment of a program that logs in as root."""
    cluster.ctl("user", "add", f"root:{PASSWORD}")
    cluster.ctl("role", "add", "root")
    cluster.ctl("user", "grant-role", "root", "root")
    cluster.ctl("auth", "enable")
    cluster.client_flags.append(f"--user=root:{PASSWORD}")
    return {"SUITE_CA": cluster.certificates.ca, "SUITE_USER": "root", "SUITE_PASSWORD": PASSWORD}


def drive(cluster, command, env, disruptions):
    """Runs a program, which must pass, and returns how many of the `disruptions` it asked for."""
    command = ["timeout", TIME_LIMIT_SECONDS, *command, cluster.addresses]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    program = cluster.sandbox.start("client", *command, env=env, **pipes)
    disruptions = iter(disruptions)
    count = 0
    with program.popen.stdin as answers, program.popen.stdout as lines:
        for line in lines:
            print(line.decode(), end="")
            if line == b"kill\n":
                next(disruptions)()
                count += 1
                # The program may have failed meanwhile, which `finish` reports.
                with contextlib.suppress(BrokenPipeError):
                    answers.write(b"killed\n")
    program.finish()
    return count
