"""Lookups of names that work, fail and hang."""

import errno
import socket
import sys
from collections.abc import Iterator

import pytest
import trio
import trio.testing

from raft_over_libp2p.host import limits
from raft_over_libp2p.host.resolver import Resolver, first_connection
from tests.support.raft.names import Names, fake_names


@pytest.fixture
def names() -> Iterator[Names]:
    with fake_names() as made:
        yield made


async def _give_up_on(resolver: Resolver, *hosts: str) -> None:
    async with trio.open_nursery() as nursery:
        for host in hosts:
            nursery.start_soon(resolver.addresses, host)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()


async def test_name_that_hangs_has_one_thread_and_delays_no_other_name(names: Names) -> None:
    resolver = Resolver()
    for _ in range(50):
        await _give_up_on(resolver, "a.hangs.test", "a.hangs.test")

    assert ["127.0.0.1"] == await resolver.addresses("here.test")
    assert names.asked.count("a.hangs.test") <= 1
    assert 0 == trio.to_thread.current_default_thread_limiter().borrowed_tokens


async def test_caller_that_gives_up_does_not_end_the_lookup_of_another(names: Names) -> None:
    resolver, names.addresses["a.hangs.test"] = Resolver(), ["127.0.0.2"]
    await _give_up_on(resolver, "a.hangs.test")
    trio.lowlevel.current_trio_token().run_sync_soon(names.release.set)

    assert ["127.0.0.2"] == await resolver.addresses("a.hangs.test")
    assert ["a.hangs.test"] == names.asked


async def test_lookup_above_the_limit_is_refused_but_ip_addresses_work(
    names: Names, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "MAX_LOOKUPS", 2)
    resolver = Resolver()
    await _give_up_on(resolver, "a.hangs.test", "b.hangs.test")

    with pytest.raises(socket.gaierror, match="2 other names hang"):
        await resolver.addresses("here.test")
    assert ["::1"] == await resolver.addresses("::1")
    names.release.set()
    with pytest.raises(socket.gaierror, match="not known"):
        await resolver.addresses("a.hangs.test")
    assert ["127.0.0.1"] == await resolver.addresses("here.test")


async def test_each_lookup_gets_the_present_addresses_with_the_other_family_second(
    names: Names,
) -> None:
    resolver = Resolver()
    await resolver.addresses("here.test")
    names.addresses["here.test"] = ["::1", "fe80::1%1", "127.0.0.2", "::1"]

    assert ["::1", "127.0.0.2", "fe80::1%1"] == await resolver.addresses("here.test")


async def test_malformed_name_is_an_error_of_the_lookup(names: Names) -> None:
    with pytest.raises(socket.gaierror, match="not a valid host name"):
        await Resolver().addresses("a" * 64 + ".example")


async def test_resolver_that_the_program_installed_in_trio_is_used(names: Names) -> None:
    class Own:
        async def getaddrinfo(self, host, *_):
            assert b"here.test" == host
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.9", 0))]

    trio.socket.set_custom_hostname_resolver(own := Own())

    assert ["127.0.0.9"] == await Resolver().addresses("here.test")
    assert own is trio.socket.set_custom_hostname_resolver(None)


async def test_name_is_dialled_and_listened_on_at_each_of_its_addresses(names: Names) -> None:
    # The loopback interface of macOS has no IPv4 address except 127.0.0.1.
    one, two = ("127.0.0.2", "127.0.0.3") if sys.platform == "linux" else ("::1", "127.0.0.1")
    resolver, names.addresses["two.test"] = Resolver(), [one, two]
    first, second = await resolver.listen("two.test", 0, backlog=1)
    family, (host, port) = first.socket.family, second.socket.getsockname()
    await first.aclose()

    async with second, await resolver.connect("two.test", port) as stream:
        assert (two, port) == (host, port) == stream.socket.getpeername()
        with pytest.raises(OSError, match="in use"):
            await resolver.listen("two.test", port, backlog=1)
    # The failed call has closed its first socket.
    with socket.create_server((one, port), family=family):
        pass
    with pytest.raises(OSError) as refused:
        await resolver.connect("two.test", port)
    assert errno.ECONNREFUSED == refused.value.__cause__.exceptions[0].errno


async def test_silent_address_delays_the_next_one_briefly_and_a_second_stream_is_closed(
    autojump_clock: object,
) -> None:
    opened: list[str] = []

    class Stream(str):
        __slots__ = ()

        async def aclose(self) -> None:
            opened.remove(self)

    async def connect(address: str) -> Stream:
        with trio.CancelScope(shield=address == "late"):
            await trio.sleep({"silent": 100, "late": 1, "quick": 0}[address])
        opened.append(address)
        return Stream(address)

    assert "quick" == await first_connection(["silent", "late", "quick"], connect, OSError)
    assert ["quick"] == opened
    assert limits.NEXT_IP_ADDRESS_S + 1 == trio.current_time()
