"""Erased values keep their size and form."""

from __future__ import annotations

import json
import random

import pytest

from capability.values import TAG_DECIMAL, TAG_LIST, TAG_PAIRS, check_value
from crdt.codec import encode
from mesh.storage.blobs import BLOCK_BYTES
from mesh.storage.redacted_files import contains, erase_from_output
from mesh.worknode.items.erasure import Eraser, erased

SECRET = 'pä"ss-w0rd–xyz'
PIECES = (SECRET, SECRET[:10], json.dumps(SECRET), "…", "a", "p", "q", "é", " " * 80)


def random_value(rng, depth):
    def text():
        return "".join(rng.choices(PIECES, k=rng.randrange(4)))

    match rng.randrange(5 if depth else 3):
        case 0:
            return text()
        case 1:
            return text().encode()
        case 2:
            return rng.choice((None, 7, (TAG_DECIMAL, "12345678.5")))
        case 3:
            return (TAG_LIST, *(random_value(rng, depth - 1) for _ in range(3)))
    keys = sorted({text() for _ in range(3)})
    return (TAG_PAIRS, *((key, random_value(rng, depth - 1)) for key in keys))


def test_any_value_stays_well_formed_and_of_its_size():
    rng = random.Random(1)
    for _ in range(300):
        value = random_value(rng, 2)
        clean = erased(value, [SECRET, "12345678"])
        check_value(clean)
        assert len(encode(clean)) == len(encode(value))


@pytest.mark.parametrize(
    "value",
    [
        json.dumps(SECRET),
        json.dumps(json.dumps(SECRET, ensure_ascii=False)),
        SECRET[:10] + "…",
        " " * 80 + SECRET[:10],
        b"\xff" + SECRET.encode(),
        (TAG_PAIRS, ("pa", 1), (SECRET, 2), ("z", 3)),
    ],
)
def test_derived_forms_are_erased(value):
    assert b"w0rd" not in encode(erased(value, [SECRET]))


def test_overlapping_secrets_go_and_ordinary_words_stay():
    assert erased("0123456789abcd!", ["0123456789", "456789abcd"]) == "*" * 14 + "!"
    assert erased("the password", ["the password is hunter2"]) == "the password"
    assert erased(pairs := (TAG_PAIRS, ("document", 1)), ["document"]) == pairs


def test_files_are_overwritten_across_blocks_but_not_through_links(tmp_path):
    folder, eraser = tmp_path / "agent-sessions" / "task", Eraser([SECRET])
    folder.mkdir(parents=True)
    (log := folder / "log").write_text(" " * (BLOCK_BYTES - 3) + SECRET + "end")
    (outside := tmp_path / "outside").write_text(SECRET)
    (folder / "file").symlink_to(outside)
    (folder / "folder").symlink_to(tmp_path)
    assert contains(log, eraser)
    assert erase_from_output(tmp_path, eraser) == []
    assert log.read_text().strip() == "*" * len(SECRET.encode()) + "end"
    assert outside.read_text() == SECRET
