"""Cuts a member off from its peers, while its clients still reach it."""

from tests.harness import programs
from tests.harness.namespaces import private_network
from tests.harness.processes import run


class Firewall:
    """Moves the case into a private network, where nothing can be downloaded. Needs root."""

    def __init__(self, sandbox):
        programs.debian("nftables")
        programs.tenure()
        sandbox.enter_context(private_network())
        self.cluster = None

    def start(self, cluster):
        """Starts each member with a group id of its own, which identifies its connections."""
        self.cluster = cluster
        for member in cluster.members:
            member.start(group=member.peer_port, extra_groups=[])
        cluster.wait_healthy()
        return cluster

    def cut_off(self, member):
        """Ends the previous cut, and drops all packets between `member` and its peers."""
        self.heal()
        peers = ", ".join(str(peer.peer_port) for peer in self.cluster.members)
        own = member.peer_port
        rules = f"""
            table ip test {{
                set ports {{ type inet_service; flags dynamic; elements = {{ {own} }}; }}
                chain output {{
                    type filter hook output priority 0
                    meta skgid {own} tcp dport {{ {peers} }} add @ports {{ tcp sport }}
                    tcp sport @ports drop
                    tcp dport @ports drop
                }}
            }}
        """
        run("nft", "--file", "-", input=rules)

    def heal(self):
        """Ends the cut, and waits until all members are healthy."""
        run("nft", "flush", "ruleset")
        self.cluster.wait_healthy()
