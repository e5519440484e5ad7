"""Random operations and searches on so few values that they often meet."""

import json
from random import Random

from node.api.pin_names import NAMES_KEY
from node.pinset.search import PinSearch
from pinstate.cid import cid_text, raw_sha256_cid
from pinstate.log_op import LogOp
from pinstate.pin import NANOSECONDS_PER_S, Pin, PinType
from tests.support.node.world import PEERS

CIDS = [raw_sha256_cid(b"%d" % n) for n in range(60)]
NAMES = ["", "a", "A", "ab", "Straße", "STRASSE", "日本", "a\0b", "x" * 96 + "1", "x" * 96 + "2"]
KEYS = ["k", "kk", "", "a long key of metadata"]
VALUES = ["", "k", "v", "a long value of metadata"]
HOLDERS = [peer.multihash for peer in PEERS]
TYPES = [PinType.DATA] * 5 + [PinType.META, PinType.SHARD, PinType.BAD]
START_S = 1_700_000_000


def random_op(rng: Random) -> LogOp:
    cid = rng.choice(CIDS)
    if rng.random() < 0.3:
        return LogOp.unpin(Pin(cid=cid))
    timestamp = (START_S + rng.randrange(4)) * NANOSECONDS_PER_S + rng.randrange(3) * 1_000_000
    metadata = {key: rng.choice(VALUES) for key in rng.sample(KEYS, rng.randrange(3))}
    if rng.random() < 0.3:
        names = [[name, START_S, rng.choice([0, START_S + 2])] for name in rng.sample(NAMES, 3)]
        owner = rng.choice([cid, cid, cid, CIDS[0]])  # A Go peer copies a record to other pins.
        metadata[NAMES_KEY] = json.dumps({"cid": cid_text(owner), "names": names})
    return LogOp.pin(
        Pin(
            cid=cid,
            type=rng.choice(TYPES),
            name=rng.choice(NAMES),
            metadata=metadata,
            allocations=tuple(rng.choices(HOLDERS, k=rng.randrange(3))),
            replication_factor_min=rng.randrange(-1, 3),
            timestamp=rng.choice([timestamp] * 9 + [None]),
            expire_at=rng.choice([None, -(10**12), timestamp]),
        )
    )


def random_search(rng: Random) -> PinSearch:
    conditions = {
        "name": rng.choice(NAMES),
        "name_prefix": rng.choice(NAMES)[: rng.choice([1, 5, 200])],
        "name_part": rng.choice(["b", "SS"]),
        "metadata": {rng.choice(KEYS): rng.choice(VALUES)},
        "metadata_key": rng.choice(KEYS),
        "holder": rng.choice(HOLDERS),
        "allocated_to": rng.choice(HOLDERS),
        "lacks_holders": True,
        "types": frozenset(rng.sample(TYPES, 2)),
        "expired_at": (START_S + rng.randrange(4)) * NANOSECONDS_PER_S,
        "before_ms": rng.choice([START_S * 1000 + rng.randrange(3100), -1, 10**30]),
        "after_ms": rng.choice([START_S * 1000 + rng.randrange(3100), -1, 10**30]),
    }
    chosen = rng.sample(sorted(conditions), rng.choice([0, 1, 1, 1, 2, 2, 3]))
    now_ns = rng.choice([0, (START_S + 2) * NANOSECONDS_PER_S])
    return PinSearch(
        ignores_case=rng.random() < 0.5,
        now_ns=now_ns,
        **{name: conditions[name] for name in chosen},
    )
