"""``pinstate`` imports its modules lazily, and large packages only when they are needed."""

import subprocess
import sys

import pytest

LAZY = """
import sys, pinstate
assert not [m for m in sys.modules if m.startswith("pinstate.")], "imported early"
pinstate.PinState, pinstate.OpCodec, pinstate.pin_to_json
pinstate.LogOp.decode(pinstate.LogOp.pin(pinstate.Pin(name="n")).encode())
loud = {"multiaddr", "libp2p", "trio", "cryptography", "keys"} & set(sys.modules)
assert not loud, loud
"""


@pytest.mark.slow
def test_pinstate_imports_its_modules_lazily_and_no_large_package() -> None:
    done = subprocess.run([sys.executable, "-c", LAZY], capture_output=True, text=True)
    assert (0, "") == (done.returncode, done.stderr)
