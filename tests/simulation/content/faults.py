"""Breaks one rule about content at a time. The simulation must notice each."""

from functools import partial

from tests.simulation.content import (
    collections_watch,
    durable_copies,
    fault_scripts,
    managed_phase,
    power_scripts,
    rest,
    room_watch,
    space_checks,
    verdict,
)
from tests.simulation.content.seeds import run_seed
from tests.simulation.core.faults import Fault, fault_of

_fault = partial(fault_of, package="node", within_seeds=20)

_LOST = ("the last copy stays", "make before break", "an upload has its copies")
_UNREADABLE = ("the last readable copy stays", "an upload has its copies")
_NO_VERIFICATION = (
    "content.members.holders:Holders.verified",
    "await ask_all(self._consensus.peers(), verify)",
    "whole = reported",
)
_EXPORT = (
    "ipfs.integrity:IntegrityCommands.find_fault",
    "size_bytes = 0",
    'await self._http.read("dag/export", {"arg": cid_texts([root])}, timeout_s=9)\n    size_bytes = 0',
)
_NO_SHORTCUT = _fault(
    "no DAG counts as small",
    "ipfs.integrity:IntegrityCommands.sizes_of_small",
    "_SMALL_DAGS_BYTES",
    "0",
)
_UNDONE = ("no write is undone", "nothing expires early")


def _world(*requests: str, **fields: object) -> dict[str, object]:
    """Return the fields of a profile in which many seeds show a fault."""
    calm = {
        "faults": (),
        "procedures": (),
        "has_go_holder": False,
        "loses_member": False,
        "interference": 0,
        "has_database": False,  # A member that restarts then goes through all its old pinsets.
    }
    short = {"size": 3, "faults_s": 60, "request_pause_s": 1, "fault_pause_s": 8, "files": 12}
    return calm | short | {"requests": requests} | fields


def _healing(*requests: str, **fields: object) -> dict[str, object]:
    """Return such fields for a short run with a scrub and the automatic repair."""
    quick = {"kubo_s": 0.002, "delay_s": 0.001, "garbage_pause_s": 1000, "recovery_s": 80}
    short = {"faults_s": 30, "request_pause_s": 2, "fault_pause_s": 2, "files": 4}
    healing = {"scrub_interval_s": 20, "repair_after_s": 20, "repins": False}
    return _world(*requests, **quick | short | healing | fields)


def _brief(*requests: str, **fields: object) -> dict[str, object]:
    """Return such fields for a few pins with two copies each, so that the schedule hardly matters."""
    few = {"size": 2, "faults_s": 8, "request_pause_s": 1, "factors": ((2, 2),), "recovery_s": 60}
    return _healing(*requests, **few | fields)


def _calm(*steps: str, **fields: object) -> dict[str, object]:
    """Return such fields for a run that has only these steps of the calm phase."""
    empty = {"faults_s": 0, "scrub_interval_s": 0, "repair_after_s": 0, "manners": ("alone",)}
    return _brief(**empty | {"calm_steps": steps, "calm_factors": (1,)} | fields)


def _managed(step: str, **fields: object) -> dict[str, object]:
    """Return such fields for one step of managed members, which retry no pin by their timer."""
    return _calm(step, is_managed=True, pin_recover_interval_s=720, **fields)


def _slow_syncs(*requests: str, **fields: object) -> dict[str, object]:
    """Return such fields for managed members with slow syncs, and without a scrub."""
    managed = {"is_managed": True, "sync_s": 5, "scrub_interval_s": 0, "faults_s": 15}
    return _brief(*requests, **managed | fields)


_VERDICTS = "tracker.ownership.verdicts:Verdicts"
_BATCH_WITHOUT_SYNC = _fault(
    "a batch of pins returns before its sync",
    "ipfs.daemon:IPFSDaemon.pin_present",
    "async with self.durably():",
    "if True:",
    durable_copies.PINNED,
    durable_copies.UPLOADED,
    first_seed=4,
    world=_slow_syncs("pin_many", "list_statuses"),
)
_PIN_WITHOUT_SYNC = (
    "ipfs.daemon:IPFSDaemon.pin",
    "self.durably(), ",
    "",
)
_ACCOUNT = "account.space:SpaceAccount"
_COLLECTION = "space.automatic_collection:AutomaticCollection"

FAULTS = (
    # Unpin only on evidence.
    _fault(
        "a new history counts as the old one",
        "tracker.ownership.pin_record:PinRecord.enter",
        "if not is_same:",
        "if False:",
        *_LOST,
        world=_world("upload", procedures=("found_again", "restore"), files=40, request_pause_s=2),
    ),
    _fault(
        "a member unpins while it catches up",
        "tracker.ownership.pinset_histories:PinsetHistories.is_in_sync",
        "self._consensus.raft.is_in_sync",
        "True",
        *_LOST,
        world=_world("upload", faults=("crash",), compacts_log=False, files=40),
        with_=(
            _fault(
                "no sync",
                "tracker.pinning.unpin_evidence:UnpinEvidence._check",
                "await self._owned_pins.histories.sync()",
                "pass",
            ),
            _fault(
                "no wait",
                "tracker.tracker:IPFSTracker._get_ready",
                "await self._consensus.ready()",
                "pass",
            ),
        ),
    ),
    _fault(
        "a removed pin stays on Kubo",
        "tracker.ownership.owned_pins:OwnedPins._remove",
        "await self._unpin(ours)",
        "pass",
        "no pin stays behind",
        world=_world("upload", "remove", faults_s=10, recovery_s=60),
    ),
    # Make before break.
    _fault(
        "allocated counts as stored",
        "content.members.holders:Holders.reporting",
        "self._is_copy(info, allocated[info.cid])",
        "True",
        *_LOST,
        world=_world("upload", "move", faults=("partition_kubos",)),
        with_=(_fault("no verification", *_NO_VERIFICATION),),
    ),
    _fault(
        "a Go holder is dropped in the first commit",
        "content.moves:Moves.with_old_holders",
        "stored is None",
        "True",
        *_LOST,
        world=_world("upload", "move", has_go_holder=True, size=2, files=40, faults_s=140),
    ),
    _fault(
        "a replaced pin goes at once",
        "content.replication.reconciler:Reconciler._remove_replaced",
        "len(verified[new.cid]) >=",
        "99 >=",
        *_LOST,
        world=_world("upload", "replace", faults=("partition_kubos",), files=40),
    ),
    _fault(
        "a member removes the pin of an operator",
        "tracker.ownership.owned_pins:OwnedPins._remove",
        " and _is_ours(entry, held)",
        "",
        "an operator's pin stays",
        world=_world(
            "upload",
            "upload",
            "pin_on_kubo",
            "pin_on_kubo",
            "pin_on_kubo",
            "remove",
            files=8,
            size=2,
            kubo_s=0.002,
        ),
    ),
    # Batches, and queues on disk.
    _fault(
        "a batch pins what is pinned already",
        "tracker.ownership.owned_pins:OwnedPins.pin_present",
        "await self._pinned_among(free)",
        "{}",
        "an operator's pin stays",
        *_LOST,
        world=_world("pin_many", "pin_on_kubo", request_pause_s=3, kubo_s=0.002),
    ),
    _fault(
        "a batch does not record its pins",
        "tracker.ownership.owned_pins:OwnedPins.pin_present",
        "self._record.add(new,",
        "self._record.add([],",
        "no pin stays behind",
        world=_world("pin_many", "remove", faults_s=15, recovery_s=60, files=40, kubo_s=0.002),
    ),
    _fault(
        "a failed batch counts as pinned",
        "tracker.pinning.pin_batches:PinBatches._pin",
        "pin.cid not in stored",
        "False",
        "progress",
    ),
    _fault(
        "a listing skips parked operations",
        "tracker.pinning.operation_queue:Operations.after",
        "[*parked, ",
        "[",
        "status is true",
        first_seed=1,
        world=_world("pin_many", "list_statuses", faults_s=30, files=40, has_tiny_limits=True),
    ),
    # A successful upload is safe.
    _fault(
        "an upload does not wait for its holders",
        "content.transfer.uploads:Uploads._commit",
        "if is_safe_here else",
        "if True else",
        "an upload has its copies",
        world=_world("upload"),
    ),
    _fault(
        "an upload makes no pin of its own",
        "tracker.ownership.upload_pins:UploadPins.keep",
        "if not (pin_together and await pin_together(cid)):",
        "if False:",
        "an upload has its copies",
        world=_world("upload", files=40),
    ),
    _fault(
        "a partial CAR is sent in part",
        "http.upload.uploader:CarBlocks.blocks",
        "fromhex, page)",
        "fromhex, page[:1])",
        "an upload has its copies",
        world=_world("upload_car", files=40, faults_s=30),
    ),
    # Status tells the truth.
    _fault(
        "status does not depend on Kubo",
        "tracker.statuses:Statuses.info",
        "status, error = TrackerStatus.CLUSTER_ERROR, outage",
        "status = TrackerStatus.PINNED",
        "status is true",
        world=_world("pin", "read_status", faults=("empty_kubo",), files=40),
    ),
    _fault(
        "the count takes allocations for copies",
        "content.counts.tally:Tally._correct_lacks",
        "self._missing.lacks()",
        "()",
        "status is true",
        verdict.CHECK,
        world=_world(
            "pin", faults=("empty_kubo",), fault_pause_s=3, faults_s=12, files=40, recovery_s=60
        ),
    ),
    _fault(
        "a member that is behind denies a pin",
        "content.cluster_pins:ClusterPins._to_remove",
        "await self._writer.sync(deadline)",
        "pass",
        "responses are true",
        world=_world("pin", "remove", faults=("crash", "partition")),
    ),
    # One wrong clock removes nothing.
    _fault(
        "a member sets an expiry by its own clock",
        "content.members.clocks:Clocks.now",
        "else agreed)",
        "else own)",
        "an expiry is right",
        world=_world("pin_with_expiry", faults=("shift_clock",), files=40, request_pause_s=2),
    ),
    _fault(
        "a member expires pins by its own clock",
        "content.members.clocks:Clocks.agreed_time",
        "None if agreed is None else agreed + elapsed_ns()",
        "self.pin_clock.read() + elapsed_ns()",
        "nothing expires early",
        world=_world(
            "pin_with_expiry", faults=("shift_clock",), files=40, request_pause_s=2, faults_s=140
        ),
    ),
    _fault(
        "a duty writes a pin that has changed",
        "content.moves:Moves._log",
        "changes, timeout_s",
        "[(self._consensus.state().get(o.cid) or o, n) for o, n in changes], timeout_s",
        *_UNDONE,
        world=_world("pin_with_expiry", "pin_again", interference=1),
    ),
    # Verify before giving up.
    _fault(
        "a verification reads only the root",
        "ipfs.integrity:IntegrityCommands.find_fault",
        "if not is_recursive:",
        "if True:",
        *_UNREADABLE,
        "copies heal",
        world=_healing("upload", "move", "move", faults=("damage_garbage",), request_pause_s=1),
    ),
    _fault(
        "a move needs no verification",
        *_NO_VERIFICATION,
        *_UNREADABLE,
        world=_healing("upload", "move", "move", faults=("damage_garbage",), request_pause_s=1),
    ),
    # Heal.
    _fault(
        "a restart forgets damage",
        "tracker.ownership.damage_marks:DamageMarks.open",
        "self._record, self.latest_error, self.is_open =",
        "self._count = 0; self._record, self.latest_error, self.is_open =",
        "known damage is reported",
        first_seed=1,
        world=_healing(
            "upload",
            faults=("damage_all_copies", "damage_all_copies", "crash_briefly"),
            size=2,
            files=40,
            scrub_interval_s=10,
            fault_pause_s=3,
            faults_s=60,
            recovery_s=1200,
        ),
        with_=(
            _fault(
                "no check after a stop",
                "tracker.integrity.scrub:Scrub._next_batch",
                "record.due(PAGE_PINS)",
                "[]",
            ),
        ),
    ),
    _fault(
        "healing drops blocks without a check",
        "tracker.integrity.altered_blocks:AlteredBlocks.replace",
        "await self._check_repository()",
        "pass",
        "healing removes no good block",
        world=_healing(
            "upload", faults=("damage_block", "hide_block"), size=2, scrub_interval_s=5, files=12
        ),
    ),
    _fault(
        "healing needs a connection between the Kubos",
        "tracker.integrity.healer:Healer._heal_blocks",
        "BlockSearch(self._sources,",
        "BlockSearch(type(self._sources)(self._sources.own, tuple, None),",
        "copies heal",
        world=_healing(
            "upload", size=2, faults_s=12, request_pause_s=1, last_outage="kubos", recovery_s=40
        ),
    ),
    _fault(
        "a lost pin counts again without a verification",
        f"{_VERDICTS}.note_lost",
        "await self._marks.mark_unverified(cids)",
        "pass",
        "copies heal",
    ),
    # Repair without an operator.
    _fault(
        "no pin is repaired",
        "content.counts.repair_queue:RepairQueue._enqueue",
        "if rows:",
        "if False:",
        "pins get their copies",
        first_seed=1,
        world=_healing(
            "upload", faults_s=20, request_pause_s=1, files=40, last_outage="member", recovery_s=100
        ),
    ),
    _fault(
        "a short outage moves pins",
        "content.counts.repair_queue:RepairQueue.end",
        ">= self.after_s",
        ">= 0",
        "a short restart moves nothing",
        world=_healing(
            "upload",
            faults_s=20,
            request_pause_s=1,
            files=40,
            last_outage="member",
            repair_after_s=90,
        ),
    ),
    # An adoption loses nothing, and an unpin removes the adopted copy.
    _fault(
        "a member adopts a copy before its pin is committed",
        "content.cluster_pins:ClusterPins.adopt",
        "new = await self._commit(",
        "(held := hand_over.args[1]) and "
        "await owned_pins._record.adopt(pin.cid, held.mode, held.name, is_upload=False); "
        "new = await self._commit(",
        "an operator's pin stays",
        world=_world("adopt", faults=("crash",), files=40, faults_s=30, kubo_s=0.002),
    ),
    _fault(
        "a member forgets the name of an adopted pin",
        "tracker.ownership.owned_pins:OwnedPins._adopt",
        "held.name",
        "None",
        "no pin stays behind",
        world=_healing("adopt", "remove", files=40, request_pause_s=1, recovery_s=20),
    ),
    # Our own commands destroy nothing.
    _fault(
        "a member does not keep content for its holders",
        "tracker.ownership.temporary_pins:TemporaryPins._pin_of",
        "return pin if pin and self._is_for_others(pin) else None",
        "return None",
        "content stays until it is stored",
        world=_healing("pin_own_content", faults=("partition_kubos",), files=40),
    ),
    _fault(
        "the garbage collection ignores pins without a copy",
        "space.collection_rules:risk_of",
        "if is_damaged or not copies:",
        "if False:",
        "our garbage collection keeps the last block",
        world=_healing(
            "pin_rare_file",
            "collect_garbage",
            factors=((1, 1),),
            size=2,
            faults_s=60,
            request_pause_s=4,
        ),
    ),
    # Upkeep does no harm.
    _fault(
        "a verification exports a deep DAG",
        *_EXPORT,
        "no Kubo swells",
        world=_brief("add_deep_file"),
        with_=(_NO_SHORTCUT,),
    ),
    _fault(
        "a verification exports a long hash",
        *_EXPORT,
        "no Kubo ends",
        world=_brief("add_long_hash"),
        with_=(_NO_SHORTCUT,),
    ),
    _fault(
        "an incomplete pin is retried at once",
        "tracker.pinning.scheduler:Scheduler._pin",
        "if operation.blocks:",
        "if False:",
        rest.CHECK,
        world=_brief("pin_rare_file", factors=((1, 1),), pin_recover_interval_s=720, rest_s=120),
    ),
    _fault(
        "a check goes on although Kubo dies under it",
        "tracker.ownership.doubts:DaemonDeaths.is_stopped",
        "self.count(cid) < MAX_DEATHS",
        "True",
        "no Kubo ends",
        world=_brief("upload", files=1, last_outage="fatal block", scrub_interval_s=60),
    ),
    _fault(
        "the verdict ignores a stopped check",
        "monitoring.content_overview:_doubts",
        "check_doubts(body)",
        "()",
        verdict.CHECK,
        world=_brief("upload", files=1, last_outage="fatal block", scrub_interval_s=60),
    ),
    _fault(
        "a bad sector is no damage",
        "ipfs.checked_reads:CheckedReads.read_checked",
        "return Flaw.UNREADABLE",
        'raise IPFSError("input/output error")',
        "pins get their copies",
        "status is true",
        world=_brief("pin", size=3, faults=("break_sector",), fault_pause_s=1, files=12),
    ),
    _fault(
        "a returning member takes nothing back",
        "content.replication.take_back:TakeBack.decide",
        "self._absences.moved_in_absence(moved)",
        "()",
        "groups stay covered",
        world=_brief("upload", size=3, groups="aba", last_outage="group", recovery_s=100),
    ),
    _fault(
        "each copy counts as a group",
        "content.counts.tally:_groups_of",
        "groups[name]",
        "groups[peer]",
        verdict.CHECK,
        world=_brief("upload", groups="aa"),
    ),
    _fault(
        "a collection pauses no pin",
        "ipfs.pin_gate:PinGate.attempt",
        ", self._pins.running(scope):",
        ":",
        "no collection waits behind a fetch",
        world=_brief("pin_rare_file", "force_collection", faults_s=15),
        with_=(
            _fault(
                "no refusal",
                "content.upkeep.garbage_collection:GarbageCollection.pins_paused",
                "c in gate.unfinished",
                "c in []",
            ),
        ),
    ),
    # Space.
    _fault(
        "a size lacks a byte",
        "tracker.ownership.size_record:SizeRecord.store",
        "(n, cid, mode)",
        "(n - 1, cid, mode)",
        space_checks.SIZES,
        world=_brief("upload", faults_s=3, recovery_s=20),
    ),
    _fault(
        "a rebalance moves nothing",
        "content.placement.balance:Balance._helps",
        "if not size_bytes or",
        "if True or",
        space_checks.EVEN,
        world=_calm("even_out"),
    ),
    _fault(
        "a rebalance follows the size of the repository",
        "content.replication.rebalance_plan:RebalancePlan.choose",
        "self.before.copy()",
        "Counter({member: repo.size_bytes for member, repo in self._repos.items()})",
        space_checks.EVEN,
        world=_calm("even_out"),
    ),
    _fault(
        "a rebalance ignores groups",
        "content.placement.planner:Candidates.keeps_spread",
        "return is_known and",
        "return True or",
        "groups stay covered",
        world=_calm("even_out", size=3, groups="aba", calm_factors=(2,)),
    ),
    _fault(
        "a move turns back",
        "content.replication.rebalance:_Mover._begin",
        "    await rest(began)",
        "    await self._reconciler._moves.commit([(p.new, p.new.replace(allocations=p.new.allocations[::-1])) for p in plans[:1]])\n"
        "    await self._reconciler._moves.commit([(p.new.replace(allocations=p.new.allocations[::-1]), p.new) for p in plans[:1]])",
        space_checks.BACK_AND_FORTH,
        world=_calm("even_out"),
    ),
    _fault(
        "a drain forgets what is on its way",
        "space.room:Room.left_bytes",
        "self.taken_bytes(member)",
        "self.counted_bytes[member]",
        space_checks.LIMIT,
        world=_calm("drain_tightly"),
    ),
    _fault(
        "a refused probe counts as room",
        "space.disk_probe:DiskProbe._write",
        "return False",
        "return True",
        space_checks.FULL,
        world=_calm("fill_disk"),
    ),
    _fault(
        "the watermark is no reason to collect",
        f"{_COLLECTION}._is_due",
        "return is_above or",
        "return",
        collections_watch.RETURNS,
        world=_calm("await_space", gc_watermark=50),
    ),
    _fault(
        "a collection does not wait for moved copies",
        f"{_COLLECTION}._step",
        " + QUIET_S",
        "",
        collections_watch.WAITS,
        world=_calm("even_out", "await_space", gc_watermark=50),
    ),
    _fault(
        "a collection needs no garbage",
        f"{_COLLECTION}._is_due",
        "self._hints",
        "GarbageHint.UNPIN",
        rest.CHECK,
        world=_calm("await_space", "stay_idle", gc_watermark=50),
    ),
    _fault(
        "an automatic collection has no guard",
        "content.upkeep.garbage_collection:GarbageCollection.collect_unattended",
        "self._collect(own, risks.facts(own))",
        "self._collect(own, Facts())",
        "our garbage collection keeps the last block",
        world=_healing(
            "pin_rare_file",
            "upload",
            "remove",
            factors=((1, 1),),
            size=2,
            faults_s=80,
            request_pause_s=4,
            limits=(1, 1),
            gc_watermark=1,
        ),
    ),
    # The room of a managed Kubo.
    _fault(
        "the floor ends no fetch",
        f"{_ACCOUNT}.note_disk",
        "write.cancel()",
        "pass",
        room_watch.FLOOR,
        world=_managed("lose_room"),
    ),
    _fault(
        "the floor ends no upload",
        f"{_ACCOUNT}.check_write",
        "raise self.refusal()",
        "pass",
        room_watch.FLOOR,
        world=_managed("refuse_upload", bounds=("disk",)),
    ),
    _fault(
        "a copy begins at the limit",
        f"{_ACCOUNT}.note_size",
        "= size_bytes, limit_bytes",
        "= size_bytes, 2**40",
        room_watch.NO_NEW_COPY,
        world=_managed("await_room", bounds=("limit",)),
    ),
    _fault(
        "a fetch begins although it cannot fit",
        "account.reservations:Reservations.reserve_fetch",
        "self._sizes.free_bytes",
        "math.inf if self._sizes.free_bytes > 0 else 0",
        room_watch.NO_NEW_COPY,
        managed_phase.ARRIVES,
        world=_managed("await_room"),
    ),
    _fault(
        "new room retries no pin",
        "space.ipfs_space:IPFSSpace._step",
        "await self._parts.retry_refused(Cause.NO_ROOM)",
        "pass",
        managed_phase.ARRIVES,
        world=_managed("await_room"),
    ),
    _fault(
        "an upload commits although a needed holder is full",
        "content.transfer.delivery:Delivery.gather",
        " and not is_lasting",
        "",
        managed_phase.REFUSED,
        world=_managed("refuse_upload", bounds=("limit",)),
    ),
    _fault(
        "a spare holder gets an upload that it has refused",
        "content.transfer.delivery:Delivery._wants_push",
        "raise GaveUp(reason_of(error), error.causes) from error",
        "return True",
        room_watch.NO_NEW_COPY,
        world=_managed("spare_holder", size=3),
    ),
    _fault(
        "a move charges shared blocks",
        "content.replication.shared_blocks:SharedBlocks.admit",
        "copy.is_recursive and",
        "False and",
        managed_phase.SHARED,
        world=_managed("move_versions"),
    ),
    _fault(
        "any garbage is a reason to collect",
        f"{_COLLECTION}._is_needed",
        "short_bytes <= most_bytes",
        "1 <= most_bytes",
        room_watch.NEED,
        world=_managed("undo_removal"),
    ),
    _fault(
        "a waiting pin is no reason to collect",
        f"{_COLLECTION}._is_needed",
        "account.waiting.shortage_bytes",
        "math.inf",
        managed_phase.GARBAGE,
        world=_managed("need_garbage", needs=("pin",), bounds=("limit",)),
    ),
    _fault(
        "the floor is no reason to collect",
        f"{_COLLECTION}._is_needed",
        "= 1 if",
        "= math.inf if",
        managed_phase.GARBAGE,
        world=_managed("need_garbage", needs=("floor",)),
    ),
    _fault(
        "an upload asks for no collection",
        "blocks.admission:ask_for_room",
        "if account.requests",
        "if False and account.requests",
        managed_phase.GARBAGE,
        world=_managed("need_garbage", needs=("upload",), bounds=("limit",)),
    ),
    _fault(
        "a restart hides garbage",
        "account.garbage:Garbage.estimate",
        "if most_bytes > noise_bytes",
        "if self._unpinned_bytes",
        managed_phase.GARBAGE,
        world=_managed("need_garbage", needs=("floor",)),
    ),
    _fault(
        "a pin that waits for room blocks the collection",
        "space.collection_rules:Risk.sparing",
        "self.members - spared",
        "self.members",
        managed_phase.GARBAGE,
        world=_managed("need_garbage", needs=("pin",)),
    ),
    _fault(
        "a collection leaves its need",
        "account.garbage:Garbage.note_collected",
        "= kept_bytes",
        "= 0",
        rest.CHECK,
        first_seed=8,
        world=_managed("churn"),
    ),
    # No copy of a managed member counts before its blocks are durable.
    _fault("a pin returns before its sync", *_PIN_WITHOUT_SYNC, durable_copies.PINNED),
    _BATCH_WITHOUT_SYNC,
    _fault(
        "an upload is acknowledged before its sync",
        *_PIN_WITHOUT_SYNC,
        durable_copies.UPLOADED,
        with_=(_BATCH_WITHOUT_SYNC,),
    ),
    _fault(
        "a verification ends before its sync",
        "ipfs.integrity:IntegrityCommands.find_fault",
        "self.durably(), ",
        "",
        durable_copies.VERIFIED,
    ),
    _fault(
        "a running sync covers later blocks",
        "kubo.durability:Durability._request",
        "self._files.has_new):",
        "self._files.has_new and self._running is None):",
        durable_copies.PINNED,
        durable_copies.UPLOADED,
        world=_slow_syncs("upload", "pin", "list_statuses"),
    ),
    _fault(
        "a pin gets no mark",
        f"{_VERDICTS}.make_pins",
        "self._syncs_blocks and cids",
        "False",
        durable_copies.PINNED,
    ),
    _fault(
        "a mark is not synced",
        "tracker.ownership.damage_marks:DamageMarks._save",
        "is_durable=bool(rows)",
        "is_durable=False",
        durable_copies.PINNED,
    ),
    _fault(
        "an unrecorded pin counts",
        f"{_VERDICTS}.unrecorded_among",
        "not (self._syncs_blocks and cids)",
        "True",
        durable_copies.PINNED,
    ),
    _fault(
        "no search for torn files",
        "support.kubo.blockstore:Blockstore.remove_torn",
        "cid in self.lost or (not block and cid[-1] % 2)",
        "False",
        durable_copies.PINNED,
        package="tests",  # The real search needs real files.
    ),
    _fault(
        "a sync after a failed one counts",
        "kubo.durability:Durability._sync_once",
        'self.error = f"its blocks cannot be synced: {explain(error)}"',
        "pass",
        durable_copies.PINNED,
    ),
    _fault(
        "a copy that waits for its sync ends a move",
        "content.members.holders:Holders._is_copy",
        "return is_pinned and",
        "return info.status is TrackerStatus.PINNING or is_pinned and",
        durable_copies.MOVED,
        with_=(_fault("a move needs no verification", *_NO_VERIFICATION),),
    ),
    _fault(
        "healing deletes the file of a readable block",
        "blocks.dag_repair:DagRepair._follow",
        "if self.is_recursive:",
        "from node.ipfs import daemon\n"
        "    daemon.remove_block_file(None, codec_and_multihash(block.cid)[1])\n"
        "    if self.is_recursive:",
        "healing removes no good block",
    ),
)
_SCENARIOS = {
    "a failed batch counts as pinned": fault_scripts.pins_of_a_failed_batch_are_made_alone,
    "a lost pin counts again without a verification": partial(
        fault_scripts.lost_pins_with_altered_blocks_are_healed,
        way="recover all",
        is_operators=False,
    ),
    "a pin returns before its sync": power_scripts.fetched_copy_counts_after_its_sync,
    "an upload is acknowledged before its sync": power_scripts.local_upload_waits_for_its_sync,
    "a verification ends before its sync": partial(
        power_scripts.healed_copy_counts_after_its_sync, kind="missing"
    ),
    "a pin gets no mark": partial(power_scripts.copy_that_was_torn_after_its_pin_heals, undone=0),
    "a mark is not synced": power_scripts.copy_that_was_pinned_again_and_torn_heals,
    "an unrecorded pin counts": power_scripts.operators_pin_that_was_torn_heals,
    "no search for torn files": power_scripts.torn_garbage_does_not_enter_a_pin,
    "a sync after a failed one counts": power_scripts.copy_of_a_failed_sync_heals,
    "a copy that waits for its sync ends a move": (
        power_scripts.move_waits_for_the_sync_of_the_new_holder
    ),
    "healing deletes the file of a readable block": partial(
        power_scripts.healed_copy_counts_after_its_sync, kind="bad sector"
    ),
}
"""The scripts for the faults that need events which the nemesis does not cause."""


def try_fault(fault: Fault) -> tuple[bool, str]:
    """Return whether one of the checks that ``fault`` names catches it, and a line that says how."""
    if play := _SCENARIOS.get(fault.name):
        try:
            with fault.seeded():
                play()
        except AssertionError as error:
            return any(check in str(error) for check in fault.caught_by), f"{fault}: {error}"
        return False, f"{fault}: not caught by its scenario"
    for seed in range(fault.first_seed, fault.first_seed + fault.within_seeds):
        with fault.seeded():
            violation = run_seed(seed, **fault.world).violation
        if violation:
            return violation.checker in fault.caught_by, f"{fault}: seed {seed}: {violation}"
    return False, f"{fault}: not caught in {fault.within_seeds} seeds"
