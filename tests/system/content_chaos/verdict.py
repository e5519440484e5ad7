"""Judges each acknowledged file at the end of a run."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from pinstate.cid import cid_text
from tests.system.content_chaos.disks import Links
from tests.system.content_chaos.last_copies import EVERYWHERE, Placement, Store, below
from tests.system.content_chaos.uploads import Upload, content


@dataclass(slots=True)
class Verdict:
    files: int = 0
    faults: int = 0
    lost: list[str] = field(default_factory=list)
    """Describes each file whose pin is gone, or whose upload has a block that no disk has."""
    short: list[str] = field(default_factory=list)
    """Describes each other file that has too few holders, or that one of its holders cannot return."""
    errors: list[str] = field(default_factory=list)
    """What else fails the run, such as a peer that crashed."""
    harms: list[str] = field(default_factory=list)
    """Describes each violation of a rule in ``harm``."""

    @property
    def is_good(self) -> bool:
        problems = self.lost + self.short + self.errors + self.harms
        return bool(self.files and self.faults) and not problems

    def __str__(self) -> str:
        return (
            f"content chaos: {self.files} files, {self.faults} faults, {len(self.lost)} lost, "
            f"{len(self.short)} short of copies"
        ) + (f", {len(self.harms)} cases of harm" if self.harms else "")


def shortage(
    upload: Upload,
    placement: Placement,
    stores: Mapping[str, Store],
    returns: Callable[[str], bool],
) -> str:
    """Say which copies are missing, or return "".

    ``stores`` has the machines that exist. A copy is a holder that has the pin and ``returns`` the content.
    """
    factor = placement.factor if placement.factor in upload.unknown_factors else upload.factor
    holders = placement.holders(stores)
    lacking = [h for h in holders if upload.root not in (stores[h].pinned or ()) or not returns(h)]
    needed = len(stores) if factor == EVERYWHERE else factor
    if not lacking and len(holders) >= needed:
        return ""
    copies = f"{len(holders) - len(lacking)} of {needed} copies"
    return f"{copies}; no whole copy on {', '.join(lacking)}" if lacking else copies


def is_settled(
    upload: Upload, pinset: Mapping[bytes, Placement], stores: Mapping[str, Store], links: Links
) -> bool:
    """Tell from the disks whether ``upload`` has its copies. A read through Kubo would help the healing."""
    placement, blocks = pinset.get(upload.root), below(upload.root, links)
    if placement is None or placement.is_moving:
        return False
    return not shortage(upload, placement, stores, lambda h: all(map(stores[h].is_good, blocks)))


def without_whole_copy(
    uploads: Sequence[Upload], stores: Sequence[Store], links: Links
) -> list[Upload]:
    """Return the uploads that have no complete copy on any single one of ``stores``."""
    return [
        upload
        for upload in uploads
        if not any(all(map(store.is_good, below(upload.root, links))) for store in stores)
    ]


def judge(
    uploads: Sequence[Upload],
    pinset: Mapping[bytes, Placement],
    stores: Mapping[str, Store],
    links: Links,
    read: Callable[[str, bytes, str], bytes | None],
) -> Verdict:
    """Read each file from each holder with ``read(holder, root, path)``, and compare the bytes.

    A DAG without files counts as one file, and is judged by its blocks.
    """
    verdict = Verdict()
    for upload in uploads:
        placement = pinset.get(upload.root)
        for path, pieces in (upload.files or {"": ()}).items():
            verdict.files += 1
            name, data = cid_text(upload.root) + path, content(pieces)
            if placement is None:
                verdict.lost.append(f"{name}: the pinset lacks its pin")
                continue
            holders, blocks = placement.holders(stores), below(upload.root, links)
            if upload.files:
                whole = {h for h in holders if read(h, upload.root, path) == data}
            else:
                whole = {h for h in holders if all(map(stores[h].is_good, blocks))}
            if not whole and (block := lost_block(upload.root, stores, links)):
                verdict.lost.append(f"{name}: no disk has the block {cid_text(block)}")
            elif missing := shortage(upload, placement, stores, whole.__contains__):
                verdict.short.append(f"{name}: {missing}")
    return verdict


def lost_block(root: bytes, stores: Mapping[str, Store], links: Links) -> bytes | None:
    blocks = sorted(below(root, links))
    return next((b for b in blocks if not any(s.is_good(b) for s in stores.values())), None)
