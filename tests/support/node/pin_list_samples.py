"""Small lists in every form, and the pins that they contain.

The lines of programs follow what Kubo 0.42 and ``ipfs-cluster-ctl`` 1.1.6 print.
"""

import json
from typing import Any, NamedTuple

from node.pinlist.records import Form, Skip
from pinstate.cid import cid_text, raw_sha256_cid

A = "QmPR4vGzuWDc2aYWTURsemNAXLqm659ocHuDzQ41wJZ98c"
B = cid_text(raw_sha256_cid(b"notes"))
C = "Qmbvkmk9LFsGneteXk3G7YLqtLVME566ho6ibaQZZVHaC9"
PEER = "12D3KooWHtXDDYUYc4gsBUZaPhCHr7JDjr5e5sDLs2Y2bPey83rM"
SITE, NOTES = {"cid": A, "name": "site"}, {"cid": B, "name": "notes"}
RECURSIVE, DIRECT = {"mode": "recursive"}, {"mode": "direct"}
EVERYWHERE = {"replication_factor_min": -1, "replication_factor_max": -1}
_DATED = {"timestamp": "2026-01-01T00:00:00Z"}
NEVER, LATER = {"expire_at": "0001-01-01T00:00:00Z"}, {"expire_at": "2131-01-25T00:00:00Z"}
EXPORTED = {
    "replication_factor_min": 1,
    "replication_factor_max": 2,
    "name": "図 | b",
    "mode": "direct",
    "shard_size": 104857600,
    "user_allocations": [PEER],
    "expire_at": "2131-02-06T03:36:28.5Z",
    "metadata": {"K": "v"},
    "pin_update": C,
    "origins": [f"/ip4/192.0.2.1/tcp/4001/p2p/{PEER}"],
    "cid": A,
    "type": "pin",
    "allocations": [PEER],
    "max_depth": 0,
    "reference": B,
    "timestamp": "2026-01-02T11:36:28Z",
}
CTL_LINE = (
    f"{A} | site | PIN | Repl. Factor: -1 | Allocations: [everywhere] | Recursive | Metadata: no | "
    "Exp: 2131-01-25 00:00:00 | Added: 2024-01-01 00:00:00\n"
)
_OLD = [pin | {"cid": {"/": pin["cid"]}, "type": 2} for pin in (SITE, NOTES)]
_KUBO = [
    {"Cid": A, "Name": "site", "Type": "recursive"},
    {"Cid": B, "Name": "notes", "Type": "direct"},
    {"Cid": C, "Name": "", "Type": f"indirect through {A}"},
]
_KUBO_KEYS = {"Keys": {pin["Cid"]: {"Type": pin["Type"], "Name": pin["Name"]} for pin in _KUBO}}


class Sample(NamedTuple):
    text: str
    form: Form
    pins: list[dict[str, Any]]
    skipped: tuple[Skip, ...] = ()


def _lines(values: list[Any], indent: int | None = None) -> str:
    return "".join(json.dumps(value, indent=indent, ensure_ascii=False) + "\n" for value in values)


_BOTH: list[dict[str, Any]] = [SITE, NOTES]
_WITH_MODES = [SITE | RECURSIVE, NOTES | DIRECT]
_WHOLE = [SITE | {"type": "pin"}, NOTES | {"type": "pin"}]
_BARE = [{"cid": A}, {"cid": B}, {"cid": C}]
_ALBUM = {"metadata": {"album": "spring", "year": "2024"}}
_ORIGINS = {"origins": EXPORTED["origins"]}
_RESULTS = [
    {
        "requestid": "r",
        "status": "pinned",
        "created": "2024-01-01T00:00:00Z",
        "pin": pin,
        "info": {},
    }
    for pin in (
        SITE | _ORIGINS | {"meta": _ALBUM["metadata"]},
        NOTES | {"meta": None, "origins": []},
    )
]
_OF_SERVICE = [SITE | _ORIGINS | _ALBUM, NOTES]
_KEY_VALUES = {"keyvalues": {"album": "spring", "year": 2024, "none": None}}
_PINATA_ROWS = [
    {"ipfs_pin_hash": A, "date_unpinned": None, "metadata": {"name": "site"} | _KEY_VALUES},
    {"ipfs_pin_hash": B, "size": 5, "metadata": {"name": None, "keyvalues": None}},
    {"ipfs_pin_hash": C, "date_unpinned": "2024-04-05T11:19:51.122Z", "metadata": {}},
]
_PINATA_FILES = [SITE | _KEY_VALUES, NOTES | {"id": "f", "keyvalues": {}}]
SAMPLES = {
    "service pages": Sample(
        _lines([{"count": 2, "results": _RESULTS[:1]}, {"results": _RESULTS[1:], "count": 1}], 2),
        Form.SERVICE,
        _OF_SERVICE,
    ),
    "service pages in an array": Sample(
        json.dumps([{"count": 2, "results": _RESULTS}, {"count": 0, "results": None}]),
        Form.SERVICE,
        _OF_SERVICE,
    ),
    "service entries": Sample(_lines([_RESULTS[0]["pin"], _RESULTS[1]]), Form.SERVICE, _OF_SERVICE),
    "pinata rows": Sample(
        json.dumps({"count": 3, "rows": _PINATA_ROWS}),
        Form.PINATA,
        [SITE | _ALBUM, {"cid": B}],
        (Skip.UNPINNED,),
    ),
    "pinata files": Sample(
        json.dumps({"data": {"files": _PINATA_FILES}}), Form.PINATA, [SITE | _ALBUM, NOTES]
    ),
    "lighthouse": Sample(
        json.dumps({"fileList": [{"cid": A, "fileName": "site"}], "totalFiles": 1}),
        Form.LIGHTHOUSE,
        [SITE],
    ),
    "plain": Sample(f"{A} site\n\n  {B}   notes  ", Form.PLAIN, _BOTH),
    "plain names like other forms": Sample(
        f"{A} direct mail\n{B} a,b;{C} # c\n{C} {C}\n",
        Form.PLAIN,
        [
            {"cid": A, "name": "direct mail"},
            {"cid": B, "name": f"a,b;{C} # c"},
            {"cid": C, "name": C},
        ],
    ),
    "plain names like paths and CIDs": Sample(
        f"{A} docs.ipfs.tech\n{B} backup/ipfs/data\n{C} QmNotes\n{A} ipfs://{A}\n{B} diff {A} and {C}",
        Form.PLAIN,
        [
            {"cid": A, "name": "docs.ipfs.tech"},
            {"cid": B, "name": "backup/ipfs/data"},
            {"cid": C, "name": "QmNotes"},
            {"cid": A, "name": f"ipfs://{A}"},
            {"cid": B, "name": f"diff {A} and {C}"},
        ],
    ),
    "plain name like a mode, among bare CIDs": Sample(
        f"{A} recursive descent\n{B}\n",
        Form.PLAIN,
        [{"cid": A, "name": "recursive descent"}, {"cid": B}],
    ),
    "comments": Sample(f"# keep these\n# cid, name\n{A}\n #{B}\n", Form.PLAIN, [{"cid": A}]),
    "one line": Sample(f"{A} {B} {C}\n", Form.PLAIN, _BARE),
    "one line with commas": Sample(f"{A}, {B}, {C}\n", Form.CSV, _BARE),
    "paths": Sample(
        f"/ipfs/{A}/\n/ipfs/{A}/a/b\n/ipns/example.org site\n",
        Form.PATHS,
        [{"cid": A}, {"cid": f"/ipfs/{A}/a/b"}, {"cid": "/ipns/example.org", "name": "site"}],
    ),
    "urls": Sample(
        f"ipfs://{B}\nhttp://127.0.0.1:8080/ipfs/{A}?filename=x#y\nipfs://ipfs/{A}\n"
        f"https://{B}.ipfs.example.org/\nexample.org/ipfs/{A}\nhttps://gateway.ipfs.io/ipfs/{A}\n"
        f"https://u:p@{B}.ipfs.example.org/a%20b\nhttps://my--site-example-org.ipns.example.org\n",
        Form.PATHS,
        [{"cid": cid} for cid in (B, A, A, B, A, A, f"/ipfs/{B}/a b", "/ipns/my-site.example.org")],
    ),
    "ipfs pin ls": Sample(
        f"{A} recursive site\n{B} direct notes\n{C} indirect\n{C} indirect through {A}\n",
        Form.KUBO_LS,
        _WITH_MODES,
        (Skip.INDIRECT,) * 2,
    ),
    "ipfs pin ls json": Sample(_lines([_KUBO_KEYS]), Form.KUBO_LS, _WITH_MODES, (Skip.INDIRECT,)),
    "ipfs pin ls stream": Sample(_lines(_KUBO), Form.KUBO_LS, _WITH_MODES, (Skip.INDIRECT,)),
    "ipfs pin add": Sample(
        f"Fetched/Processed 1 nodes (10 B)\npinned {A} directly\n",
        Form.KUBO_PIN_ADD,
        [{"cid": A} | DIRECT],
    ),
    "ipfs add -r": Sample(
        f"added {B} notes\nadded {C} site/a/b\nadded {C} site/a\nadded {A} site\n",
        Form.KUBO_ADD,
        [NOTES, SITE],
        (Skip.INSIDE,) * 2,
    ),
    "ipfs add -w": Sample(
        f"added {C} a/b\nadded {C} a\nadded {A} \nadded {A} a\nadded {C} \nadded {B} notes\n",
        Form.KUBO_ADD,
        [{"cid": A}, {"cid": C}, NOTES],
        (Skip.INSIDE,) * 3,
    ),
    "ipfs add, cut before the folder": Sample(
        f"added {C} a/b\nadded {A} site\nadded {B} site/c\n",
        Form.KUBO_ADD,
        [{"cid": C, "name": "a/b"}, SITE, {"cid": B, "name": "site/c"}],
    ),
    "ipfs add with progress and escapes": Sample(
        f"2 B ?/s\n\x1b[2Kadded {A} a\\\\b\\tc\nadded {B} {B}\n 2 B / 2 B [--] 100.00% 0s\n",
        Form.KUBO_ADD,
        [{"cid": A, "name": "a\\b\tc"}, {"cid": B}],
    ),
    "reply to an upload": Sample(
        json.dumps(
            [
                pin | {"size": 1, "allocations": [PEER]}
                for pin in ({"cid": C, "name": "site/a"}, SITE)
            ]
        ),
        Form.KUBO_ADD,
        [SITE],
        (Skip.INSIDE,),
    ),
    "reply to an upload to Kubo": Sample(
        _lines([{"Name": "a", "Hash": C, "Size": "9"}, {"Name": "", "Hash": A, "Size": "57"}]),
        Form.KUBO_ADD,
        [{"cid": A}],
        (Skip.INSIDE,),
    ),
    "ipfs pin remote ls": Sample(
        f"{A}\tpinned\tsite\n{B}\tqueued\t\n", Form.KUBO_REMOTE, [SITE, {"cid": B}]
    ),
    "ipfs pin remote ls json": Sample(
        _lines([{"Status": "pinned", "Cid": A, "Name": "site"}]), Form.KUBO_REMOTE, [SITE]
    ),
    "ctl pin ls": Sample(
        f"{CTL_LINE}{B} | a | b | PIN-DIRECT | Repl. Factor: 1--2 | Allocations: [{PEER}] | Direct"
        f" | Metadata: no | Exp: ∞ | Added: unknown\n{C} |  | PIN | Repl. Factor: -1 | Allocations: "
        "[everywhere] | Recursive\n",
        Form.CTL_LS,
        [
            SITE | RECURSIVE | EVERYWHERE | LATER,
            {"cid": B, "name": "a | b", "allocations": [PEER], **DIRECT, **NEVER}
            | {"replication_factor_min": 1, "replication_factor_max": 2},
            {"cid": C} | RECURSIVE | EVERYWHERE,
        ],
    ),
    "ctl pin ls json": Sample(_lines(_BOTH, 4), Form.JSON, _BOTH),
    "export": Sample(_lines([EXPORTED]), Form.JSON, [EXPORTED]),
    "array of cids": Sample(json.dumps([A, B, C]), Form.JSON, _BARE),
    "old export": Sample(_lines(_OLD), Form.OLD_EXPORT, _WHOLE),
    "old array": Sample(json.dumps(_OLD, indent=2), Form.OLD_EXPORT, _WHOLE),
    "oldest array": Sample(
        json.dumps([SITE | {"replication_factor": -1, "reference": ""}]),
        Form.OLD_EXPORT,
        [SITE | EVERYWHERE | {"replication_factor": -1, "reference": None}],
    ),
    "own table": Sample(
        "CID   NAME   MODE   ALLOCATED   ADDED   EXPIRES\n"
        f"{A}   a  b   recursive  2   2026-01-01T00:00:00.  2131-01-25T00:00:00.\n"
        f"{B}  -   direct     everywhere  2026-01-01T00:00:00Z  never\n2 pins\n",
        Form.OWN_TABLE,
        [
            {"cid": A, "name": "a  b"} | RECURSIVE | LATER,
            {"cid": B} | DIRECT | EVERYWHERE | NEVER | _DATED,
        ],
    ),
    "own narrow table": Sample(
        f"CID   ADDED\n{A} 2026-01-01T00:00:00Z\n  name: site\n{B} 2026-01-01T00:00:00Z\n",
        Form.OWN_TABLE,
        [SITE, {"cid": B}],
    ),
    "own rows": Sample(
        f"{A}     site    direct     everywhere  2026-01-01T00:00:00Z  never\n"
        f"{B}  notes    direct\n{B}  notes    2026-01-01T00:00:00Z  peer1, peer2\n",
        Form.OWN_TABLE,
        [SITE | DIRECT | EVERYWHERE | NEVER | _DATED, NOTES | DIRECT, NOTES],
    ),
    "own row from a web page": Sample(
        f"{B}\xa0 notes\xa0\xa0direct\n", Form.OWN_TABLE, [NOTES | DIRECT]
    ),
    "table of PowerShell": Sample(
        f"\ncid   name\n---   ----\n{A} site\n\n", Form.OWN_TABLE, [SITE]
    ),
    "table in Markdown": Sample(f"| cid | name |\n|---|:--|\n| {A} | site |\n", Form.CSV, [SITE]),
    "bars without a header": Sample(f"{A} | site\n{B} | notes\n", Form.CSV, _BOTH),
    "tsv that is not quoted": Sample(
        f'{A}\t"Best of" 2024\n{B}\tdocs.ipfs.tech\n',
        Form.TSV,
        [{"cid": A, "name": '"Best of" 2024'}, {"cid": B, "name": "docs.ipfs.tech"}],
    ),
    "csv with a comment before the CID": Sample(
        f'name,cid\nsite,{A}\n# old,{C}\n"# 1",{B}\n',
        Form.CSV,
        [SITE, {"cid": B, "name": "# 1"}],
        (Skip.COMMENT,),
    ),
    "remote pins as csv": Sample(f"{A};pinned;site\n{B};failed;notes\n", Form.CSV, _BOTH),
    "csv": Sample(
        f"cid,name\n{A},site\n#https://a.example/ipfs/{C},old\n{B},notes\n", Form.CSV, _BOTH
    ),
    "tsv": Sample(f"{A}\tsite\n{B}\tnotes\n", Form.TSV, _BOTH),
    "csv, name first": Sample(f'"site","{A}"\n"notes","{B}"\n', Form.CSV, _BOTH),
    "csv, name of two lines first": Sample(f'"a\nb",{A}\n', Form.CSV, [{"cid": A, "name": "a\nb"}]),
    "csv with titles": Sample(
        "sep=;\nPins, 2026;;;\n;;;\nPin Name;Owner;Root CID;Expiry date\n"
        f'"a;""b""\nc";x;{A};25.01.2131\n;;;\n# old;;;\n#1;y;ipfs://{B};\n'
        f"Pin Name;Owner;Root CID;Expiry date\n;;{C};1/25/2001\n",
        Form.CSV,
        [{"cid": A, "name": 'a;"b"\nc'} | LATER, {"cid": B, "name": "#1"}],
        (Skip.EXPIRED,),
    ),
    "csv with all options": Sample(
        "Type,CID,replicas,rmax,metadata,meta-Owner,allocations\n"
        f"Direct,{A},1.0,2,a=1;b=2,ann,[{PEER}]\nindirect,{C}\npin,{B},everywhere\n",
        Form.CSV,
        [
            {"cid": A, "allocations": [PEER], "metadata": {"a": "1", "b": "2", "Owner": "ann"}}
            | {"replication_factor_min": 1, "replication_factor_max": 2, **DIRECT},
            {"cid": B} | EVERYWHERE,
        ],
        (Skip.INDIRECT,),
    ),
    "csv with another word for the cid": Sample(
        f"name,hash,Kennung\nsite,{'ab' * 32},{A}\n", Form.CSV, [SITE]
    ),
}
