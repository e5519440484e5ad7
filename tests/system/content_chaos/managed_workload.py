"""The clients of a managed run. None collects garbage, because that would hide a member that does not.

The content that stays always fits on each member. Only temporary pins, garbage and the other program
make space short. So there is room for all copies when the temporary pins and the other program are gone.
"""

import math
import random
import time
from collections.abc import Callable
from functools import partial
from itertools import count, cycle
from typing import Final

from pinstate.cid import cid_text
from tests.system.content_chaos.disks import learn_links
from tests.system.content_chaos.journal import Journal
from tests.system.content_chaos.last_copies import EVERYWHERE
from tests.system.content_chaos.machines import Machine, Machines
from tests.system.content_chaos.plan import Plan
from tests.system.content_chaos.space_rules import MIB
from tests.system.content_chaos.uploads import FACTORS, Upload, folder_version, large_file
from tests.system.content_chaos.verdict import lost_block
from tests.system.content_chaos.workload import Workload

_VERSIONS: Final = 14
"""The sum of their sizes exceeds the lowest limit, but they share most blocks."""
_TEMPORARY_MIB: Final = (1, 6, 12, 25, 50)
_LIFE_S: Final = (5, 30, 90)
_FACTORS: Final = (*FACTORS, EVERYWHERE, EVERYWHERE)


class ManagedWorkload(Workload):
    def __init__(self, machines: Machines, journal: Journal, plan: Plan) -> None:
        super().__init__(machines, journal, plan.seed, plan.seconds, None)
        self._max_bytes = 20_000_000
        self._is_hard = plan.is_hard
        self._serials = count()
        self._removed_at: dict[str, float] = {}
        """When each temporary pin is to be removed, by its name. An upload that failed may have a pin, too."""

    def _loops(self) -> list[Callable[[random.Random], None]]:
        loops = [loop for loop in super()._loops() if loop != self._collect_garbage]
        loops += [self._upload_versions, self._upload_oversized]
        loops += [self._upload_temporary] * 2  # One may wait a minute for a collection.
        return [*loops, self._remove_pins, *([self._rebalance] if self._is_hard else [])]

    def offer(self, kind: str, upload: Upload, asked: Machine, life_s: float = math.inf) -> bool:
        """Upload under a new name, and tell whether that succeeded. The pin is removed after ``life_s``."""
        name = f"{kind} {next(self._serials)}"
        kept = self.acknowledged if life_s == math.inf else self.temporary
        is_done = self._upload_as(kind, name, upload, asked, kept)
        if not is_done or kept is self.temporary:
            self._removed_at[name] = time.monotonic() + min(life_s, max(_LIFE_S))
        return is_done

    def remove_temporary(self, due_at: float = math.inf) -> None:
        """Remove the temporary pins whose time ends by ``due_at``, or raise ``Failed``."""
        due = {name for name, at in self._removed_at.copy().items() if at <= due_at}
        if self._is_hard:  # A pin whose only copy a fault has destroyed would block collections.
            due |= self._failed_names
        asked = self._machines.serving()[0]
        pins = self.list_pins(asked)
        for upload in [each for each in self.temporary if each.options["name"] in due]:
            self._check_kept(upload, {pin["cid"] for pin in pins})
            self.temporary.remove(upload)
        for pin in pins:
            if pin["name"] in due:
                asked.ask(f"DELETE /pins/{pin['cid']}")
                self._journal.write("removal of a pin", f"{pin['cid']}, {pin['name']}")

    def _remove_failed_uploads(self) -> None:
        """Also end the time of all temporary pins, because the drain that follows needs their room."""
        super()._remove_failed_uploads()
        self._removed_at |= dict.fromkeys(self._removed_at.copy(), 0)

    def _check_kept(self, upload: Upload, pinned: set[str]) -> None:
        """The verdict does not see a temporary pin, so its blocks are checked before its removal."""
        cid = cid_text(upload.root)
        learn_links(self.links, upload.root, [m.kubo.folder for m in self._machines.living()])
        if cid not in pinned:
            self.errors.append(f"the pinset lacks the temporary pin {cid}")
        elif block := lost_block(upload.root, self._machines.stores(), self.links):
            self.errors.append(f"no disk has the block {cid_text(block)} of the temporary {cid}")

    def _remove_pins(self, _: random.Random) -> None:
        while not self.is_over.wait(3):
            remove = partial(self.remove_temporary, time.monotonic())
            self._try("round of removals", "temporary pins", remove)

    def _upload_versions(self, dice: random.Random) -> None:
        """The first versions stay. Later ones are removed again, so their garbage shares blocks with pins."""
        stored = 0
        while not self.is_over.wait(dice.uniform(2, 10)):
            version = folder_version(dice, dice.choice(FACTORS))
            life_s = math.inf if stored < _VERSIONS else dice.choice(_LIFE_S)
            stored += self.offer("version", version, dice.choice(self._machines.serving()), life_s)

    def _upload_temporary(self, dice: random.Random) -> None:
        while not self.is_over.wait(dice.uniform(1, 5)):
            if not self.turn.locked():  # A drain cannot end beside pins that do not fit.
                file = large_file(dice, dice.choice(_TEMPORARY_MIB), dice.choice(_FACTORS))
                asked = dice.choice(self._machines.serving())
                self.offer("temporary upload", file, asked, dice.choice(_LIFE_S))

    def _upload_oversized(self, dice: random.Random) -> None:
        """Send each member in turn a file of the size of its whole disk."""
        places = cycle(range(len(self._machines.all)))
        while not self.is_over.wait(dice.uniform(10, 30)):
            asked = self._machines.all[next(places)]
            file = large_file(dice, asked.site.disk_mib, dice.choice(_FACTORS))
            if self.offer("oversized upload", file, asked, 0):
                self.errors.append(f"{asked} acknowledged {file.size_bytes // MIB} MiB")
