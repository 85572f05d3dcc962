"""Runs a command for which creating an IPv6 socket fails. Needs Debian's python3-seccomp."""

import errno
import os
import socket
import sys

import seccomp

rules = seccomp.SyscallFilter(seccomp.ALLOW)
is_ipv6 = seccomp.Arg(0, seccomp.EQ, socket.AF_INET6)
rules.add_rule(seccomp.ERRNO(errno.EAFNOSUPPORT), "socket", is_ipv6)
rules.load()
os.execvp(sys.argv[1], sys.argv[1:])
