"""Cursors, marks and the requests of peers: what is written is read back, and the rest refused."""

import json
from contextlib import suppress

import trio
from hypothesis import given, settings
from hypothesis import strategies as st

from mesh.core import emitted
from mesh.core.emitted import Mark, Place
from mesh.core.errors import UsageError
from mesh.features.streams.cursor import Cursor, brief
from mesh.node.output_server import OutputServer, RunKey, parse_poll, poll_subject, read_subject
from mesh.storage import attempt_logs
from mesh.storage.redacted_files import erase_from_output
from mesh.storage.run_output import OutputWriter, output_path
from mesh.worknode.items.erasure import Eraser
from mesh.worknode.syntax.text import id_text

TASK = bytes(range(16))
NODE = bytes(32)
few = settings(max_examples=40, derandomize=True)
numbers = st.integers(0, 10**11)


def digits(count):
    return st.text("0123456789abcdef", min_size=count, max_size=count)


cursors = st.builds(
    Cursor,
    task=st.just(brief(TASK)),
    era=numbers,
    part=numbers,
    attempt=numbers,
    author=digits(8) | digits(0),
    past=digits(8) | digits(0),
    is_closed=st.booleans(),
    offset=numbers,
    open=st.lists(digits(10), max_size=3),
    given=digits(9) | digits(0),
)
pieces = st.none() | st.lists(numbers, max_size=3).map(tuple)
places = st.builds(Place, call=digits(10) | digits(0), items=numbers)
marks = st.builds(Mark, digits(10), numbers, pieces=pieces, place=st.none()) | st.builds(
    Mark, digits(10), numbers, pieces=st.none(), place=places
)


@few
@given(cursors, st.integers(0, 80), st.text(max_size=3))
def test_a_cursor_is_read_back_and_a_damaged_one_is_at_worst_refused(cursor, at, damage):
    text = cursor.text()
    assert Cursor.parse(text, TASK) == cursor
    with suppress(UsageError):
        assert Cursor.parse(text[:at] + damage + text[at + 1 :], TASK).task == cursor.task


@few
@given(st.lists(marks, max_size=2), st.text(max_size=20))
def test_marks_are_read_back_beside_any_text(stored, other):
    text = " ".join([*(it.text() for it in stored), other])
    assert emitted.marks_in(text)[: len(stored)] == stored


@few
@given(st.lists(st.text(min_size=1), min_size=1, max_size=4), st.lists(st.text(), max_size=3))
def test_a_gap_has_the_replys_text_or_none_of_it(texts, others):
    result = json.dumps({"before": others, "parts": [{"text": it} for it in texts]})
    reply = "".join(texts)
    mark = Mark("0" * 10, 1, emitted.pieces_of(reply, result))
    assert emitted.stand_in(mark, result) == (reply if mark.pieces else "")
    assert mark.pieces or len(texts) > 1


def write(home, *lines):
    writer = OutputWriter(output_path(home, id_text(TASK), 1))
    for line in lines:
        writer.write(line)
    writer.close()


async def test_polls_are_numbered_and_malformed_requests_get_nothing(tmp_path, autojump_clock):
    async def poll(*ended):
        subject = poll_subject(NODE, b"session1", ended, may_hold=True)
        return parse_poll(await server.answer(subject, 0, 1))

    server = OutputServer(tmp_path, NODE)
    read = read_subject(RunKey(TASK, NODE, 1), b"session1", 7)
    assert await poll() == (-1, [])
    write(tmp_path, b"one\n")
    assert await server.answer(read, 0, 1) == b"one\n"
    write(tmp_path, b"two\n", b"thr")
    began_s = trio.current_time()
    assert await poll() == (1, [(7, 4, b"two\n")])
    assert trio.current_time() - began_s < 0.05
    write(tmp_path, b"ee\n")
    assert await poll(7) == (2, [])

    for subject in (read[:-1], read + b"x", b"\x05" + NODE, b"\x04" + b"x" * 68):
        assert await server.answer(subject, 0, 1) is None
    assert await server.answer(read, 2**64 - 1, 1) == b""
    assert parse_poll(bytes(11)) == (-1, [])


def test_the_files_go_when_they_are_old_or_a_secret_is_erased(tmp_path):
    write(tmp_path, b'["0123456789",null,"a sec"]\n', b'["0123456789",null,"ret text"]\n')
    (path,) = tmp_path.rglob("*.out")
    attempt_logs.prune(tmp_path, path.stat().st_mtime + 86_400)
    assert path.exists()
    assert erase_from_output(tmp_path, Eraser(["a secret text"])) == []
    assert not path.exists()

    write(tmp_path, b"one\n")
    attempt_logs.prune(tmp_path, path.stat().st_mtime + 31 * 86_400)
    assert not path.exists()
