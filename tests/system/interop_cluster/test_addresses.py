"""Go and Python daemons find each other by /dnsaddr, and connect by WebSocket in both directions."""

import socketserver
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from threading import Thread

import dns.message
import dns.rdatatype
import dns.rrset
import pytest

from tests.support.processes.cluster import open_cluster
from tests.support.processes.daemons import Daemon, let_go_lead

pytestmark = pytest.mark.ipfs_cluster


@contextmanager
def name_server(records: dict[str, list[str]]) -> Iterator[None]:
    """Serve the multiaddrs of each name on 127.0.0.1, in the network namespace of the test."""

    class Handler(socketserver.DatagramRequestHandler):
        def handle(self) -> None:
            query = dns.message.from_wire(self.rfile.read())
            answer, question = dns.message.make_response(query), query.question[0]
            found = records.get(str(question.name).removeprefix("_dnsaddr.").rstrip("."))
            if found and question.rdtype == dns.rdatatype.TXT:
                texts = [
                    f'"dnsaddr=" "{line}"' for line in found
                ]  # A record may have several strings.
                answer.answer.append(dns.rrset.from_text(question.name, 0, "IN", "TXT", *texts))
            self.wfile.write(answer.to_wire())

    with socketserver.UDPServer(("127.0.0.1", 53), Handler) as server:
        thread = Thread(target=server.serve_forever)
        thread.start()
        try:
            yield
        finally:
            server.shutdown()
            thread.join()


def use_websocket_and_the_name_server(member: Daemon, resolv_conf: Path) -> str:
    """Change ``member`` from its next start on, and return its full address."""
    address = member.multiaddr.partition("/p2p/")[0] + "/ws"
    with member.settings() as service:
        service["cluster"]["listen_multiaddress"] = [address]
    script = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
    in_own_mounts = ("unshare", "--mount", "sh", "-c", script, str(resolv_conf))
    member.program = (*in_own_mounts, *member.program)
    return f"{address}/p2p/{member.peer_id}"


def test_peers_join_by_dnsaddr_and_websocket(network: None, tmp_path: Path) -> None:
    resolv_conf = tmp_path / "resolv.conf"
    resolv_conf.write_text("nameserver 127.0.0.1\n")
    records: dict[str, list[str]] = {}
    with name_server(records), open_cluster(tmp_path, "go python go", founders=1) as cluster:
        founder, python, last = cluster.members
        let_go_lead(python)
        founder.stop()
        for member in cluster.members:
            records[member.name] = [use_websocket_and_the_name_server(member, resolv_conf)]
        records["cluster.test"] = [f"/dnsaddr/{founder.name}"]
        announced = f"/dnsaddr/{python.name}/p2p/{python.peer_id}"
        with python.settings() as service:
            service["cluster"]["announce_multiaddress"] = [announced]
            service["consensus"]["raft_node"]["join_multiaddresses"] = ["/dnsaddr/cluster.test"]
        last.arguments = ("--bootstrap", announced)

        founder.start()
        cluster.wait_until_ready(founder)
        python.start()
        cluster.wait_until_ready(founder, python)
        last.start()
        cluster.wait_until_ready()
        cid = last.kubo.add("over WebSocket")
        pinned = last.ctl("pin", "add", "--no-status", cid)
        cluster.wait_until(lambda: python.holds(cid), "the Python peer holds the content")
        seen = {peer["id"]: peer["addresses"] for peer in python.get("/peers")}

    assert 0 == pinned.returncode, pinned
    assert [announced] == seen[python.peer_id]
    assert records[founder.name] == seen[founder.peer_id]
