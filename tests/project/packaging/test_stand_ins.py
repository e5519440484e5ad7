"""The stand-ins act as the real packages do, and each system gets exactly one of the two."""

import hashlib
import os
import re
import subprocess
import sys
import tomllib
from itertools import product

import coincurve
import pytest
from cryptography.hazmat.primitives.asymmetric.utils import (
    decode_dss_signature,
    encode_dss_signature,
)
from packaging.requirements import Requirement

from tests.support import stand_ins
from tests.support.documents import blocks
from tests.support.paths import PROJECT
from tests.support.processes.daemons import made_peers

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
SECRETS = [
    b"\1",
    (ORDER - 1).to_bytes(32),
    *(hashlib.sha256(b"%d" % n).digest() for n in range(200)),
]
SHA256_OF_REAL_RESULTS = "3ee6c1f7ab73379f8f9bfaec90bc2adaa5e218478e95722b0b44e34f9980fce5"
"""The hash of the keys and signatures that the real coincurve 21.0.0 makes from ``SECRETS``."""
SYSTEMS = [
    {
        "python_version": f"3.{minor}",
        "python_full_version": f"3.{minor}.0",
        "sys_platform": system,
        "platform_machine": machine,
    }
    for minor, (system, machine) in product(
        (14, 15), [("linux", "x86_64"), ("linux", "aarch64"), ("darwin", "arm64")]
    )
]


def test_keys_and_signatures_have_the_bytes_of_the_real_coincurve():
    results = hashlib.sha256()
    for length, secret in enumerate(SECRETS):
        key, message = coincurve.PrivateKey(secret), b"m" * length
        public, signature = coincurve.PublicKey.from_secret(secret).format(), key.sign(message)
        results.update(key.secret + public + signature)

        assert coincurve.PublicKey(public).verify(signature, message)
    assert SHA256_OF_REAL_RESULTS == results.hexdigest()


def test_signature_of_another_message_or_key_or_with_a_high_s_is_refused():
    key, other = coincurve.PrivateKey(), coincurve.PrivateKey()
    public = coincurve.PublicKey.from_secret(key.secret)
    r, s = decode_dss_signature(key.sign(b"message"))

    assert public.verify(encode_dss_signature(r, s), b"message")
    assert not public.verify(encode_dss_signature(r, s), b"another")
    assert not public.verify(other.sign(b"message"), b"message")
    assert not public.verify(encode_dss_signature(r, ORDER - s), b"message")
    assert not public.verify(encode_dss_signature(0, 0), b"message")


@pytest.mark.parametrize(
    "call",
    [
        lambda module: module.PrivateKey(bytes(32)),
        lambda module: module.PrivateKey(ORDER.to_bytes(32)),
        lambda module: module.PublicKey(b""),
        lambda module: module.PublicKey(b"\2" + bytes(32)),
        lambda module: module.PublicKey.from_secret(b"\1").verify(b"no DER", b"message"),
    ],
)
def test_malformed_key_or_signature_raises_value_error(call):
    with pytest.raises(ValueError):
        call(coincurve)


def test_libp2p_needs_only_the_names_that_the_stand_ins_have():
    program = (
        "import sys; sys.modules['lru'] = None; from node import *; from libp2p import new_host; new_host()\n"
        "for name in 'coincurve', 'fastecdsa', 'miniupnpc': print(sys.modules[name].__file__)"
    )
    environment = os.environ | {"PYTHONPATH": stand_ins.PYTHONPATH}

    files = subprocess.check_output([sys.executable, "-c", program], env=environment, text=True)

    assert 3 == files.count(str(stand_ins.FOLDER))


@pytest.mark.parametrize("flags", [[], ["--log-format", "json"]])
def test_daemon_without_the_package_or_its_stand_in_names_the_cure(tmp_path, flags):
    program = "import sys; sys.modules['coincurve'] = None; from node.__main__ import main; main()"
    with made_peers(tmp_path) as [daemon]:
        command = [sys.executable, "-c", program, "-c", daemon.folder, "daemon", *flags]
        ran = subprocess.run(command, capture_output=True, text=True, timeout=50)

    assert 2 == ran.returncode
    assert "lacks the Python package coincurve. Install raft-node again" in ran.stderr
    assert "Traceback" not in ran.stderr


def requirements_in(text):
    lines = re.sub(r"(?m)^\./packaging/stand_ins/(\S+)", r"\1 @ STAND_INS/\1", text)
    return [Requirement(line) for line in re.findall(r"(?m)^(\w.*?)(?: \\)?$", lines)]


def applies(requirement, system):
    return requirement.marker is None or requirement.marker.evaluate(system)


@pytest.mark.parametrize("lock", ["run", "test", "dev"])
def test_each_system_gets_either_the_locked_package_or_its_stand_in(lock):
    named = requirements_in(stand_ins.REQUIREMENTS.read_text())
    locked = requirements_in((PROJECT / f"requirements/{lock}.lock").read_text())

    for system, folder in product(SYSTEMS, stand_ins.FOLDER.iterdir()):
        [chosen], in_lock = (
            [each for each in some if each.name == folder.name and applies(each, system)]
            for some in (named, locked)
        )
        assert bool(chosen.url) != bool(in_lock), (system, folder)


def test_manual_gives_a_project_the_overrides_of_the_requirements_file():
    [settings] = blocks(PROJECT / "docs/install.md", "toml")
    overrides = tomllib.loads(settings)["tool"]["uv"]["override-dependencies"]

    assert requirements_in(stand_ins.REQUIREMENTS.read_text()) == list(map(Requirement, overrides))
