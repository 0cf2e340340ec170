"""A file to import gives the text that was written, or an error with the line and the remedy."""

from random import Random

import pytest

from mesh.core.errors import UsageError
from mesh.features.imports.file_text import file_text

WORDS = ("Größe", "Café", "修复登录", "Починить", "😀", "plain")


@pytest.mark.parametrize("seed", range(20))
def test_a_stray_byte_is_refused_with_its_line(seed):
    random = Random(seed)
    lines = [word.encode() for word in random.choices(WORDS, k=8)]
    index = random.randrange(len(lines))
    lines[index] = "été".encode("cp1252")
    mark = random.choice((b"", "\ufeff".encode()))
    with pytest.raises(UsageError, match=f"line {index + 1}: the text is not UTF-8") as refusal:
        file_text(mark + random.choice((b"\n", b"\r\n", b"\r")).join(lines))
    assert "CSV UTF-8" in refusal.value.hint
    assert ("--encoding" in refusal.value.hint) == (not mark)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
@pytest.mark.parametrize("named", [None, "cp1252"])
def test_a_byte_order_mark_decides(encoding, named):
    text = "\n".join(WORDS)
    assert file_text(f"\ufeff{text}".encode(encoding), named) == text


@pytest.mark.parametrize(
    ("word", "encoding"),
    [
        ("Café", "windows-1252"),
        ("Починить", "koi8-r"),
        ("修正", "shift_jis"),
        ("Починить", "utf-16-le"),
        ("plain", "utf-16-be"),
    ],
)
def test_another_encoding_must_be_named(word, encoding):
    text = f"title\n{word}\n"
    with pytest.raises(UsageError, match=r"line \d") as refusal:
        file_text(text.encode(encoding))
    assert "--encoding" in refusal.value.hint
    assert file_text(text.encode(encoding), encoding) == text


@pytest.mark.parametrize("name", ["western", "hex", "undefined", "a\0"])
def test_an_unknown_encoding_is_refused(name):
    with pytest.raises(UsageError, match="not an encoding"):
        file_text(b"title\nA\n", name)


@pytest.mark.parametrize(
    ("data", "remedy"),
    [(b"SQLite format 3\0" + bytes(80), "export it first"), (b"\x1f\x8b\x08\0\0\0", "gunzip")],
)
def test_a_binary_file_is_named(data, remedy):
    with pytest.raises(UsageError, match=remedy):
        file_text(data)
