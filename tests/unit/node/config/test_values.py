"""The check of a multiaddr in a setting, whose usual form does not need the multiaddr package."""

import pytest

from node.config.values import _multiaddr
from pinstate.multiaddr_check import parse_multiaddr


def outcome(check, text):
    try:
        return str(check(text))
    except ValueError:
        return "refused"


@pytest.mark.parametrize(
    "host", ["127.0.0.1", "10.1.2.3", "010.1.2.3", "256.1.1.1", "1.2.3", "::1", ""]
)
def test_an_ipv4_address_is_read_as_the_package_reads_it(host):
    for port in (
        "0",
        "9096",
        "09096",
        "65535",
        "65536",
        "-1",
        "+1",
        "1_0",
        " 1",
        "\u0661",
        "",
        "1/",
        "1/ws",
    ):
        text = f"/ip4/{host}/tcp/{port}"
        assert outcome(_multiaddr, text) == outcome(parse_multiaddr, text), text
