"""Detect that a state machine depends on the hashes of strings, which differ between processes.

This module is also the program of the other processes. It reads its task from standard input.
"""

import importlib
import importlib.util
import json
import os
import subprocess
import sys
import warnings
from collections.abc import Callable, Sequence
from contextlib import redirect_stdout
from operator import attrgetter
from typing import Any, Final

import msgspec

from raft_over_libp2p.json_state import JSONCodec
from raft_over_libp2p.raft.state_machine import OpCodec
from raft_over_libp2p.testing.contract import check_equal

_SEEDS: Final = ("1", "2", "3", "4")
_TIMEOUT_S: Final = 60.0
_IS_REPLAY: Final = "RAFT_OVER_LIBP2P_REPLAY"
"""Set in the other processes, which may run the check again when they import a script."""


def check_hash_seeds(
    make: Callable[[], object], codec: OpCodec[Any], ops: Sequence[tuple[bytes, float]]
) -> None:
    """Apply ``ops`` at their times in processes with different ``PYTHONHASHSEED``, and compare.

    Issues a warning instead if the processes cannot create the state machine or the codec.

    Raises:
        ContractBroken: the results or the snapshots differ.

    """
    if _IS_REPLAY in os.environ:
        return
    task = {
        "make": _reference(make),
        "codec": None if isinstance(codec, JSONCodec) else _reference(type(codec)),
        "ops": [(data.hex(), now_s) for data, now_s in ops],
    }
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), _IS_REPLAY: "1"}
    outputs = []
    for seed in _SEEDS:
        ran = subprocess.run(  # noqa: S603 - this interpreter and this module
            [sys.executable, "-c", f"from {__name__} import replay; replay()"],
            input=json.dumps(task),
            env={**environment, "PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_S,
            check=False,
        )
        if ran.returncode:
            why = ran.stderr.strip().rpartition("\n")[2]
            warnings.warn(
                f"string hashing was not checked ({why}). Define the state machine and the codec at the "
                "top of a module, without required arguments, or pass in_other_processes=False",
                stacklevel=3,
            )
            return
        outputs.append(ran.stdout.splitlines())
        for first, other in zip(outputs[0], outputs[-1], strict=True):
            what = "processes with different string hashes disagree; avoid hash(), and use a dict for a set"
            check_equal(what, first, other)


def _reference(factory: Callable[..., object]) -> tuple[str, str, str]:
    """Return the module, the file and the name of ``factory``."""
    module = getattr(factory, "__module__", "")
    path = getattr(sys.modules.get(module), "__file__", "")
    return module, path, getattr(factory, "__qualname__", "")


def _create(module_name: str, path: str, name: str) -> Any:  # noqa: ANN401 - a class of the user
    try:
        return attrgetter(name)(importlib.import_module(module_name))()
    except ImportError, AttributeError:  # a script, or a test file outside of sys.path
        spec = importlib.util.spec_from_file_location("checked_module", path)
        if spec is None or spec.loader is None:
            raise
        module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        return attrgetter(name)(module)()


def replay() -> None:
    """Apply the operations of the task, and write each result and the snapshot as a line."""
    task, output = json.load(sys.stdin), sys.stdout
    with redirect_stdout(sys.stderr):
        machine = _create(*task["make"])
        codec = _create(*task["codec"]) if task["codec"] else JSONCodec(machine.apply)
        for number, (data, now_s) in enumerate(task["ops"]):
            result = machine.apply(codec.decode(bytes.fromhex(data)), now_s)
            # Equal sets must give equal lines, and the text of an object may contain its address.
            value = msgspec.to_builtins(result, order="deterministic", enc_hook=lambda _: "object")
            output.write(f"result of ops[{number}]: {value!a}\n")
        output.write(f"snapshot: {b''.join(machine.snapshot())!a}\n")
