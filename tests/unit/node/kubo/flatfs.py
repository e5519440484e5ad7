"""Writes block files as Kubo's datastore does."""

from base64 import b32encode

from pinstate.cid import raw_sha256_cid


def write_block(repository, data, *, stored=None, multihash=None):
    """Return the new file of the block ``data``. It contains ``stored`` instead, if that is given."""
    key = b32encode(multihash or raw_sha256_cid(data)[2:]).decode().rstrip("=")
    temporary, shard = repository / "blocks/.temp/new", repository / "blocks" / key[-3:-1]
    for folder in (temporary.parent, shard):
        folder.mkdir(parents=True, exist_ok=True)
    (repository / "blocks/SHARDING").touch()
    temporary.write_bytes(data if stored is None else stored)
    return temporary.rename(shard / f"{key}.data")
