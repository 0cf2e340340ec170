"""
A real program does what each cell of the table for SIGTERM says.

A row is a loop and its thread. A column is the program's own handler: none; one that is set before
or after the session opens; a later one that calls the one it has replaced; or one in C. The last
two columns are for processes without a handler. A cell lists what happens, in order:

    finish   No new task is taken. The running ones go on, under `serve` for its grace.
    release  No new task is taken. The running ones are interrupted and released.
    exit     Once every `serve` has ended, the main thread raises `SystemExit(143)`.
    die      The process ends at once, and leaves no block.
    handler  The program's handler runs.
    stay     The program must end by itself. A second signal ends it at once.
"""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from mesh.core.limits import SIGNAL_ECHO_S
from tests.mesh.api.sdk.serving import stages
from tests.namespaces import FIRST_PROCESS, first_process_of, needs_namespaces
from tests.waiting import WAIT_S_MAX, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full]

PROGRAM = Path(__file__).with_name("signalled_program.py")
COLUMNS = ("None", "Earlier", "Later", "Chained", "In C", "Process 1", "A fork")
TABLE = {
    ("serve", "Main"): (
        "finish, exit",
        "handler",
        "handler",
        "handler, finish, exit",
        "finish, exit, handler",
        "finish, exit",
        "die",
    ),
    ("serve", "Other"): (
        "finish, exit",
        "handler",
        "handler",
        "handler, finish, stay",
        "finish, exit, handler",
        "finish, exit",
        "die",
    ),
    ("serve with grace=0", "Main"): (
        "release, exit",
        "handler",
        "handler",
        "handler, release, exit",
        "release, exit, handler",
        "release, exit",
        "die",
    ),
    ("serve with grace=0", "Other"): (
        "die",
        "handler",
        "handler",
        "handler, release, stay",
        "handler",
        "die",
        "die",
    ),
    ("work()", "Main"): (
        "die",
        "handler",
        "handler",
        "handler, finish, exit",
        "handler",
        "die",
        "die",
    ),
    ("work()", "Other"): (
        "die",
        "handler",
        "handler",
        "handler, finish, stay",
        "handler",
        "die",
        "die",
    ),
    ("No loop", "Main"): ("die", "handler", "handler", "handler, stay", "handler", "die", "die"),
}


def cells():
    """Yield the call, the thread, the column and the words of each cell."""
    for (call, thread), texts in TABLE.items():
        for column, text in zip(COLUMNS, texts, strict=True):
            yield call, thread, column, text.split(", ")


def cases():
    for call, thread, column, words in cells():
        styles = ["sync"]
        is_main_loop = thread == "Main" and call != "No loop"
        if is_main_loop and column in {"None", "In C", "Process 1"}:
            styles += ["asyncio", "trio"]
        for style in styles:
            marks = [needs_namespaces] if column == "Process 1" else []
            # The SDK takes no part in these, or they differ from others only by the event loop.
            if (column in {"Earlier", "Later"} and call != "serve") or style == "trio":
                marks.append(pytest.mark.slow)
            name = f"{call}-{thread}-{column}-{style}"
            yield pytest.param((call, thread, column, style), words, marks=marks, id=name)


@contextmanager
def started(folder, home, under, cell):
    wrapper = FIRST_PROCESS if "Process 1" in cell else ()
    command = [*wrapper, sys.executable, PROGRAM, home, under, *cell]
    with (
        (folder / "events").open("w") as output,
        subprocess.Popen(command, cwd=folder, stdout=output) as process,
    ):
        try:
            wait_until(lambda: "ready" in events(folder), "the program is ready")
            yield process
        finally:
            process.kill()


def events(folder):
    """Return the words that the program has printed. `faulthandler` prints a stack instead."""
    lines = (folder / "events").read_text().splitlines()
    words = ("handler" if line.startswith("Stack") else line for line in lines)
    return [word for word in words if not word.startswith(" ")]


@pytest.mark.parametrize(("cell", "words"), list(cases()))
def test_a_program_does_what_its_cell_says(tmp_path, node_home, m, jobs, *, cell, words):
    call, _, column, _ = cell
    tasks = [m.create(str(n), under=jobs, priority=n, retries=0) for n in range(2)]
    printed = ["ready"]

    def expect(word):
        printed.append(word)
        wait_until(lambda: len(events(tmp_path)) >= len(printed), word)
        assert events(tmp_path)[: len(printed)] == printed

    with started(tmp_path, node_home, jobs, cell) as process:
        if column == "A fork":
            assert events(tmp_path) == [*words, "ready"]
            return
        os.kill(first_process_of(process) if column == "Process 1" else process.pid, signal.SIGTERM)
        for word in words:
            if word == "finish":
                wait_until(lambda: call != "serve" or (tmp_path / "grace").exists())
                (tmp_path / "finish").touch()
                wait_until(lambda: stages(m, tasks[:1]) == ["done"], "the task is done")
            elif word == "release":
                wait_until(lambda: stages(m, tasks[:1]) == ["ready"], "the task is released")
            elif word == "stay":
                with pytest.raises(subprocess.TimeoutExpired):
                    process.wait(SIGNAL_ECHO_S)
                process.terminate()
                expect("handler")
            elif word != "die":
                expect(word)
        if words == ["handler"]:
            (tmp_path / "finish").touch()
            expect("again")
            return
        is_exit = "exit" in words or column == "Process 1"
        assert process.wait(WAIT_S_MAX) == (128 + signal.SIGTERM if is_exit else -signal.SIGTERM)
    assert events(tmp_path) == printed
    assert stages(m, tasks[1:]) == ["ready"]
