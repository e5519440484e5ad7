"""``identity.json`` in Go's format, its permissions, and private keys that must not appear in output."""

import base64
import copy
import json
import os
import pickle
import stat
import traceback
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from keys import Identity, InvalidIdentity
from tests.support.paths import VECTORS
from tests.support.unknown_status import failing_stat

CLUSTER = json.loads((VECTORS / "ipfs-cluster.json").read_bytes())
PEERS = CLUSTER["peers"]
GO_FILE = VECTORS / "fixtures" / "ipfs-cluster" / "service" / "identity.json"
SEED = bytes(range(100, 132))


@pytest.fixture
def go_file(tmp_path: Path) -> Path:
    path = tmp_path / "identity.json"
    path.write_bytes(GO_FILE.read_bytes())
    path.chmod(0o600)
    return path


def json_with(data: bytes, peer_id: str | None = None) -> str:
    return json.dumps(
        {"id": peer_id or PEERS["a"]["id"], "private_key": base64.b64encode(data).decode()}
    )


@pytest.mark.parametrize("name", PEERS)
def test_identity_has_the_peer_id_that_go_derives_from_its_seed(name: str) -> None:
    identity = Identity(bytes.fromhex(PEERS[name]["ed25519_seed_hex"]))
    assert PEERS[name]["id"] == str(identity.peer_id)


def test_the_private_key_is_written_in_gos_64_byte_form() -> None:
    identity = Identity(bytes.fromhex(PEERS["a"]["ed25519_seed_hex"]))
    expected = base64.b64decode(CLUSTER["identity"]["private_key"])
    assert expected == identity.private_key_protobuf()


def test_identity_json_of_go_survives_load_and_save(go_file: Path, tmp_path: Path) -> None:
    Identity.load(go_file).save(tmp_path / "copy.json")
    assert GO_FILE.read_bytes() == (tmp_path / "copy.json").read_bytes()


def test_identity_with_public_key_written_twice_is_accepted() -> None:
    identity = Identity(SEED)
    data = b"\x08\x01\x12\x60" + SEED + identity.public_key * 2
    assert identity == Identity.from_json(json_with(data, str(identity.peer_id)))


def test_identity_may_be_written_in_each_way_that_go_reads() -> None:
    identity = Identity(SEED)
    as_cid = "f0172" + identity.peer_id.multihash.hex()
    wrapped = base64.encodebytes(identity.private_key_protobuf()).decode()

    assert identity == Identity.from_json(json.dumps({"ID": as_cid, "Private_Key": wrapped}))


def test_saved_identity_is_readable_by_its_owner_only(tmp_path: Path) -> None:
    old_umask = os.umask(0)
    try:
        Identity.generate().save(tmp_path / "identity.json")
    finally:
        os.umask(old_umask)
    assert (tmp_path / "identity.json").stat().st_mode & 0o777 == 0o600


def test_saved_identity_loads_as_the_same_identity(tmp_path: Path) -> None:
    identity = Identity.generate()
    identity.save(tmp_path / "identity.json")
    assert identity == Identity.load(tmp_path / "identity.json")


def test_identity_save_does_not_overwrite_a_file(go_file: Path) -> None:
    with pytest.raises(FileExistsError, match=str(go_file)):
        Identity.generate().save(go_file)
    assert GO_FILE.read_bytes() == go_file.read_bytes()


def test_identity_save_does_not_follow_a_dangling_link(tmp_path: Path) -> None:
    (tmp_path / "identity.json").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(FileExistsError):
        Identity.generate().save(tmp_path / "identity.json")
    assert not (tmp_path / "elsewhere").exists()


def test_failed_identity_save_leaves_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(OSError, match="No space left"):
        Identity.generate().save(tmp_path / "identity.json")
    assert [] == list(tmp_path.iterdir())


def test_identity_save_syncs_file_and_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[int] = []
    real = os.fsync

    def note(descriptor: int) -> None:
        synced.append(os.fstat(descriptor).st_ino)
        real(descriptor)

    monkeypatch.setattr(os, "fsync", note)
    Identity.generate().save(tmp_path / "identity.json")
    assert [(tmp_path / "identity.json").stat().st_ino, tmp_path.stat().st_ino] == synced


@pytest.mark.parametrize("mode", [0o604, 0o666, 0o602, 0o601, 0o644])
def test_identity_readable_by_other_users_is_rejected_with_the_chmod_to_run(
    go_file: Path, mode: int
) -> None:
    go_file.chmod(mode)
    with pytest.raises(InvalidIdentity, match=f"{mode:04o}.*chmod 600 {go_file}"):
        Identity.load(go_file)


@pytest.mark.parametrize("mode", [0o440, 0o660])
def test_rights_of_the_group_are_accepted_and_only_the_owning_program_takes_them_off(
    go_file: Path, mode: int
) -> None:
    go_file.chmod(mode)
    identity = Identity.load(go_file)
    assert stat.S_IMODE(go_file.stat().st_mode) == mode
    assert Identity.load_or_create(go_file) == identity
    assert stat.S_IMODE(go_file.stat().st_mode) == mode & 0o700


def test_no_identity_is_created_if_its_file_cannot_be_inspected(go_file: Path) -> None:
    with failing_stat(go_file), pytest.raises(OSError, match="Input/output"):
        Identity.load_or_create(go_file)


def test_read_only_identity_file_is_accepted(go_file: Path) -> None:
    go_file.chmod(0o400)
    assert Identity.from_json(GO_FILE.read_text()) == Identity.load(go_file)


def test_linked_identity_is_read_only_while_the_file_is_private(
    go_file: Path, tmp_path: Path
) -> None:
    link = tmp_path / "link.json"
    link.symlink_to(go_file)
    assert Identity.load(go_file) == Identity.load(link)
    go_file.chmod(0o644)
    with pytest.raises(InvalidIdentity, match=f"0644.*chmod 600 {link}"):
        Identity.load(link)


def test_link_to_the_identity_of_another_user_is_rejected(
    go_file: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    link = tmp_path / "link.json"
    link.symlink_to(go_file)
    fields = list(go_file.stat())
    fields[stat.ST_UID] = stranger = os.geteuid() + 1
    with monkeypatch.context() as patched:  # Only root could change the real owner.
        patched.setattr(os, "fstat", lambda _: os.stat_result(fields))
        with pytest.raises(InvalidIdentity, match=rf"file of another user \(ID {stranger}\)"):
            Identity.load(link)


def test_named_pipe_as_identity_is_rejected_without_waiting(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "identity.json", 0o600)
    with pytest.raises(InvalidIdentity, match="not a regular file"):
        Identity.load(tmp_path / "identity.json")


def test_identity_file_above_size_limit_is_rejected(go_file: Path) -> None:
    go_file.write_bytes(b" " * (64 * 1024 + 1))
    with pytest.raises(InvalidIdentity, match="65537 bytes"):
        Identity.load(go_file)


def test_error_for_missing_identity_shows_its_path(tmp_path: Path) -> None:
    with pytest.raises(FileNotFoundError, match=str(tmp_path / "no.json")):
        Identity.load(tmp_path / "no.json")


def test_error_for_binary_identity_file_shows_its_path(go_file: Path) -> None:
    go_file.write_bytes(b"\xff\xfd")
    with pytest.raises(InvalidIdentity, match=f"{go_file}: is not JSON"):
        Identity.load(go_file)


PUBLIC = Identity(SEED).public_key


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "not well-formed JSON"),
        ("[" * 100_000, "not well-formed JSON"),
        ("[]", "not a JSON object"),
        ("{}", "has no id"),
        ('{"id": 1, "private_key": ""}', "has no id"),
        ('{"id": "x", "private_key": "%%"}', "not base64"),
        (json_with(b""), "not a libp2p private key"),
        (json_with(b"\x12\x40\x08\x01"), "not a libp2p private key"),
        (json_with(b"\x08\x00\x12\x03abc"), "a malformed RSA key"),
        (json_with(b"\x08\x00\x12\x80\x40" + bytes(8192)), "too large; only RSA keys of"),
        (json_with(b"\x08\x02\x12\x20" + bytes(32)), "a malformed secp256k1 key"),
        (json_with(b"\x08\x02\x12\x20" + b"\xff" * 32), "a malformed secp256k1 key"),
        (json_with(b"\x08\x02\x12\x01?"), "expected 32 for secp256k1"),
        (json_with(b"\x08\x03\x12\x20" + SEED), "a malformed ECDSA key"),
        (json_with(b"\x08\x09\x12\x20" + SEED), "the unknown type 9"),
        (json_with(b"\x08\x01\x12\x20" + SEED), "32 bytes of key data"),
        (json_with(b"\x08\x01\x12\x40" + SEED), "truncated or too long"),
        (json_with(b"\x08\x01\x12\x40" + SEED + PUBLIC + b"x"), "truncated or too long"),
        (json_with(b"\x08\x01\x12\x40" + SEED + bytes(32)), "public key that does not match"),
        (
            json_with(b"\x08\x01\x12\x60" + SEED + PUBLIC + bytes(32)),
            "public key that does not match",
        ),
        (json_with(b"\x08\x01\x12\x40" + SEED + PUBLIC), "private_key, which belongs to 12D3Koo"),
    ],
)
def test_malformed_identity_is_rejected_with_the_reason(text: str, reason: str) -> None:
    with pytest.raises(InvalidIdentity, match=reason):
        Identity.from_json(text)


def test_private_key_in_the_id_field_is_not_shown() -> None:
    fields = json.loads(GO_FILE.read_text())

    with pytest.raises(InvalidIdentity) as caught:
        Identity.from_json(json.dumps(fields | {"id": fields["private_key"]}))

    assert fields["private_key"][:16] not in str(caught.value)


def test_error_for_malformed_identity_file_shows_path_and_reason(go_file: Path) -> None:
    go_file.write_text(json_with(b"\x08\x00\x12\x03abc"))
    with pytest.raises(InvalidIdentity, match=f"{go_file}: .*malformed RSA"):
        Identity.load(go_file)


@pytest.mark.slow
@given(st.binary(min_size=32, max_size=32))
def test_identity_survives_json_round_trip(seed: bytes) -> None:
    identity = Identity(seed)
    assert seed == Identity.from_json(identity.to_json()).reveal_seed()


@pytest.mark.slow
@given(st.integers(0, 182))
def test_truncated_identity_raises_invalid_identity(end: int) -> None:
    with pytest.raises(InvalidIdentity):
        Identity.from_json(GO_FILE.read_text()[:end])


def shown_forms(secret: bytes) -> list[str]:
    return [
        secret.hex(),
        secret.hex().upper(),
        repr(secret),
        base64.b64encode(secret).decode()[:40],
    ]


def assert_hidden(secret: bytes, text: str) -> None:
    assert [] == [form for form in shown_forms(secret) if form in text]


def test_assert_hidden_finds_a_visible_secret() -> None:
    with pytest.raises(AssertionError):
        assert_hidden(SEED, f"seed={SEED!r}")


def test_repr_str_and_format_hide_the_private_key() -> None:
    identity = Identity(SEED)
    assert_hidden(SEED, f"{identity!r} {identity} {identity.peer_id!r} {[identity]}")


def test_vars_of_identity_raises_type_error() -> None:
    with pytest.raises(TypeError):
        vars(Identity(SEED))


@pytest.mark.parametrize("way", [pickle.dumps, copy.copy, copy.deepcopy, json.dumps])
def test_identity_cannot_be_pickled_copied_or_dumped(way: object) -> None:
    identity = Identity(SEED)
    with pytest.raises(TypeError) as caught:
        way(identity)  # type: ignore[operator]
    lines = traceback.TracebackException.from_exception(caught.value, capture_locals=True).format()
    assert_hidden(SEED, "".join(lines))


def locals_of_keys(error: BaseException) -> str:
    """Return the local variables of this package that a traceback with locals shows."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    ours = [frame.f_locals for frame in frames if "keys/identity" in frame.f_code.co_filename]
    assert ours
    return repr(ours)


BAD_KEY = b"\x08\x01\x12\x40" + SEED + bytes(32)


def test_getstate_of_identity_raises_type_error() -> None:
    with pytest.raises(TypeError):
        Identity(SEED).__getstate__()


def test_equal_identities_have_equal_hashes() -> None:
    assert len({Identity(SEED), Identity(SEED)}) == 1


def test_key_of_rejected_identity_file_is_not_in_traceback_locals(go_file: Path) -> None:
    go_file.write_text(json_with(BAD_KEY))
    with pytest.raises(InvalidIdentity) as caught:
        Identity.load(go_file)
    shown = locals_of_keys(caught.value)
    assert_hidden(SEED, shown)
    assert base64.b64encode(BAD_KEY).decode()[:40] not in shown


def test_key_of_rejected_identity_json_is_not_in_traceback_locals() -> None:
    with pytest.raises(InvalidIdentity) as caught:
        Identity.from_json(json_with(BAD_KEY))
    shown = locals_of_keys(caught.value)
    assert_hidden(SEED, shown)
    assert base64.b64encode(BAD_KEY).decode()[:40] not in shown


def test_rejected_seed_is_not_in_traceback_locals() -> None:
    with pytest.raises(InvalidIdentity) as caught:
        Identity(SEED + b"!")
    assert_hidden(SEED, locals_of_keys(caught.value))


def test_error_for_rejected_key_has_no_context() -> None:
    with pytest.raises(InvalidIdentity) as caught:
        Identity.from_json('{"id": "x", "private_key": "' + SEED.hex() + '%"}')
    assert caught.value.__context__ is None
