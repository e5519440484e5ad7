"""Connects to a real Kubo, and finds the files of its blocks."""

from base64 import b32encode
from dataclasses import replace
from pathlib import Path

from node.ipfs.blocks import codec_and_multihash
from node.ipfs.daemon import IPFSDaemon
from pinstate.cid import parse_cid
from tests.support.kubo.client import CONFIG
from tests.support.processes.kubo import Kubo


def connected(kubo: Kubo):
    return IPFSDaemon.open(replace(CONFIG, node_multiaddr=kubo.api_multiaddr))


def file_of(kubo: Kubo, cid: str) -> Path:
    key = b32encode(codec_and_multihash(parse_cid(cid))[1]).decode().rstrip("=")
    return kubo.folder / "blocks" / key[-3:-1] / f"{key}.data"
