"""An upload is refused if Kubo would silently skip one of its parts."""

from contextlib import aclosing

import pytest

from node.ipfs.multipart import MAX_HEADERS_BYTES, BadUpload, checked_body

pytestmark = pytest.mark.parametrize("piece_bytes", [1, 7, 100_000])

FOLDER = "application/x-directory"
NESTED = "multipart/form-data; boundary=in"


def part(name: str, kind: str = "application/octet-stream", content: str = "") -> str:
    disposition = f'Content-Disposition: form-data; name="file"; filename="{name}"'
    return f"--b\r\n{disposition}\r\nContent-Type: {kind}\r\n\r\n{content}\r\n"


async def passes(parts: list[str], piece_bytes: int) -> bool:
    body = "".join([*parts, "--b--\r\n"]).encode()

    async def pieces():
        for start in range(0, len(body), piece_bytes):
            yield body[start : start + piece_bytes]

    async with aclosing(pieces()) as stream:
        return body == b"".join([piece async for piece in checked_body(stream, "b")])


@pytest.mark.parametrize(
    "parts",
    [
        [part("d"), part("d/a")],
        [part("d", FOLDER), part("d%2Fx", content="text"), part("d%2Fx%2Fy")],
        [part("d", "application/symlink", "target"), part("d/a", FOLDER)],
        [part("./a+b/"), part("/a%20b/c")],
        [part("ä"), part("%C3%A4/a")],
        [part("ä/a").replace('filename="ä/a"', "filename*=UTF-8''%C3%A4"), part("ä/b")],
        [part("d").replace("\r", ""), part("d/a").replace("\r", "")],
    ],
)
async def test_part_below_a_file_is_refused(parts: list[str], piece_bytes: int) -> None:
    with pytest.raises(BadUpload, match="is a file, but the next part lies in it"):
        await passes(parts, piece_bytes)


@pytest.mark.parametrize(
    "parts",
    [
        [part("d", FOLDER), part("d/a"), part("d/ab"), part("d/e/f")],
        [part("d", "Application/X-Directory; charset=utf-8"), part("d/a")],
        [part("d", NESTED), part("d/a", content="text")],
        [part(""), part("a")],
        [part('a\\"; name=b'), part("c").replace('; filename="c"', " ;\r\n filename = c.txt;")],
        [part("%FF"), part("%FE/a")],
        [part("d", content="\r\n" + part("d/a").replace("--b", "--bb") + "--b-x")],
    ],
)
async def test_other_bodies_pass_unchanged(parts: list[str], piece_bytes: int) -> None:
    assert await passes(parts, piece_bytes)


@pytest.mark.parametrize(
    "name",
    [
        "filename*=a; filename*0=b",
        pytest.param(f"filename*{'1' * 5000}=a", id="huge"),
        "filename=a b",
        "filename=ä",
        'filename="a"b"',
        'filename="a\\"',
        "filename=a; FILENAME=b",
    ],
)
async def test_malformed_name_is_refused(name: str, piece_bytes: int) -> None:
    with pytest.raises(BadUpload, match="Content-Disposition is malformed"):
        await passes([part("a").replace('filename="a"', name)], piece_bytes)


async def test_nested_form_is_refused(piece_bytes: int) -> None:
    inner = part("a", content="text").replace("--b", "--in") + "--in--"

    with pytest.raises(BadUpload, match="multipart/form-data has content"):
        await passes([part("d", NESTED, inner)], piece_bytes)


async def test_part_without_a_disposition_is_refused(piece_bytes: int) -> None:
    with pytest.raises(BadUpload, match="malformed or absent"):
        await passes([part("a"), "--b\r\n\r\ntext\r\n", part("c")], piece_bytes)


@pytest.mark.slow
async def test_headers_of_a_part_have_a_limit(piece_bytes: int) -> None:
    assert await passes([part("%20" * 4096)], piece_bytes)
    with pytest.raises(BadUpload, match="the headers of a part exceed"):
        await passes([part("a" * MAX_HEADERS_BYTES)], piece_bytes)
