"""Running a command, and ending its process tree."""

from __future__ import annotations

import os
import sys
import tracemalloc
from collections.abc import Callable
from pathlib import Path

import pytest

from mesh.observe.masking import MaskedStream, Masker
from mesh.observe.process_tree import ProcessTree
from mesh.observe.processes import inspect_process
from mesh.worker.plain import OUTPUT_BYTES_MAX, PlainRun, Tail
from mesh.worker.process import SupervisedProcess
from mesh.worker.protocols import Command, Stream

pytestmark = pytest.mark.integration


def start(
    folder: Path, script: str, on_output: Callable[[Stream, str], None], stdin: bytes = b""
) -> SupervisedProcess:
    return SupervisedProcess(
        ("sh", "-c", script),
        folder=folder,
        environment=os.environ,
        marker=str(folder),
        stdin=stdin,
        on_output=on_output,
    )


def output_of(folder: Path, script: str, stdin: bytes = b"") -> str:
    parts: list[str] = []
    process = start(folder, script, lambda _, text: parts.append(text), stdin)
    while not process.wait():
        pass
    assert process.terminate() == 0
    return "".join(parts)


def has_ended(pid: int) -> bool:
    found = inspect_process(pid)
    return found is None or found.is_over


def test_children_are_ended_even_if_they_leave_the_session_or_clear_the_environment(
    tmp_path: Path,
) -> None:
    script = "sleep 60 & echo $!; env -i sleep 60 & echo $!; setsid sleep 60 & echo $!; sleep 0.2"
    pids = [int(line) for line in output_of(tmp_path, script).split()]
    assert [has_ended(pid) for pid in pids] == [True] * 3


def test_tree_that_ignores_sigterm_is_killed_after_the_grace_period(tmp_path: Path) -> None:
    parts: list[str] = []
    script = "trap '' TERM; setsid env -i sleep 60 & echo $!; wait"
    process = start(tmp_path, script, lambda _, text: parts.append(text))
    while not parts:
        process.wait()
    assert ProcessTree.of_worker(str(tmp_path)).terminate(grace_s=0.1)
    assert has_ended(int(parts[0])) and process.terminate() == -9


def test_characters_survive_chunk_boundaries(tmp_path: Path) -> None:
    text = "\u6f22" * 100_000
    assert output_of(tmp_path, "cat", text.encode()) == text


def test_unread_input_blocks_nothing(tmp_path: Path) -> None:
    assert output_of(tmp_path, "echo fine", bytes(1_000_000)) == "fine\n"


def test_pwd_names_the_folder(tmp_path: Path) -> None:
    script = f"exec {sys.executable} -Sc 'import os; print(os.environ[\"PWD\"])'"
    assert output_of(tmp_path, script) == f"{tmp_path}\n"


def test_memory_does_not_grow_with_the_output(tmp_path: Path) -> None:
    run, masked = PlainRun(Command(()), is_commentary=True), MaskedStream(Masker({}))
    tracemalloc.start()
    try:
        process = start(
            tmp_path,
            "head -c 40000000 /dev/zero",
            lambda stream, text: run.feed(stream, masked.feed(text)),
        )
        while not process.wait():
            pass
        process.terminate()
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < 3 * OUTPUT_BYTES_MAX
    assert len(run.finish(0).text) == OUTPUT_BYTES_MAX


def test_cut_output_does_not_begin_with_half_a_secret() -> None:
    tail = Tail(20)
    tail.add("key sk-0123456789abcdefghijklmn is wrong")
    assert tail.text() == "is wrong"
