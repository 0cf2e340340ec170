"""
Type a guide's `console` blocks into one shell, and compare what they print with the page.

A Python block that begins with a file name, as in `# worker.py`, is saved first. A command must
exit with 0, unless its comment ends in `exits with N`. Each line of output on the page must be
printed, in any order; `…` stands for any text, and ids, paths, times and sizes may differ.
"""

import os
import re
import signal
import subprocess
from contextlib import contextmanager

from tests import manual
from tests.cli.forked import write_launcher
from tests.cli.machine import ROOT, Machine

BLOCK = re.compile(r"(?ms)^```(console|python)\n(.*?)^```")
COMMAND = re.compile(r"(?m)^\$ (.*)\n((?:(?!\$ ).*\n)*)")
#: The guides show only those ids of items that have a digit, which tells them from words.
ID = r"\b(?=[a-z]*\d)[a-z\d]{8}\b|(?<=--question )\w+"
VARYING = re.compile(
    rf"({ID})|…|/home/you\S*|\d{{4}}-\d\d-\d\d\S*|\d\d:\d\d\S*"
    r"|\b\d[\d.,]* ?(?:ms|s|m|minutes|h|hours|[kKM]i?B|B|entries)\b"
)
END = "-- exit code "
#: A guide that has this link begins with the commands of its target.
PRACTICE_NODE = "(../start/install.md#a-practice-node)"


class Shell:
    """A reader's terminal, in which variables and background jobs last between commands."""

    def __init__(self, process):
        self.process = process
        #: The id in this run for each id that the page has shown.
        self.ids = {}

    def type(self, command):
        """Return the exit code of *command*, and the lines of both output streams."""
        command = re.sub(ID, lambda it: self.ids.get(it[0], it[0]), command)
        print(f'{{ {command}\n}} </dev/null; echo "{END}$?"', file=self.process.stdin, flush=True)
        lines = []
        for line in self.process.stdout:
            text, is_end, code = line.rstrip().partition(END)
            lines.append(text)
            if is_end:
                return int(code), lines
        raise AssertionError(f"the shell has ended at {command}: {lines}")

    def has_printed(self, shown, lines):
        parts = VARYING.split(" ".join(shown.split()))
        texts, ids = parts[::2], parts[1::2]
        pattern = re.escape(texts[0])
        for shown_id, text in zip(ids, texts[1:], strict=True):
            pattern += (r"(\w+)" if shown_id else ".*") + re.escape(text)
        for line in lines:
            if found := re.fullmatch(pattern, " ".join(line.split())):
                self.ids.update(zip(filter(None, ids), found.groups(), strict=True))
                return True
        return False


@contextmanager
def open_shell(folder):
    programs = folder / ".bin"
    programs.mkdir()
    write_launcher(programs / "mesh", "-m", "cli")
    write_launcher(programs / "python", "-u")
    environment = {
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        # A free loopback port, and no mDNS.
        "MESH_PROFILE": "development",
        "PATH": f"{programs}:{os.environ['PATH']}",
        "PYTHONPATH": str(ROOT),
    }
    with subprocess.Popen(
        ["bash"],
        cwd=folder,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield Shell(process)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            for key in folder.rglob("identity.key"):
                Machine(key.parent).end()


def follow(page, folder):
    if PRACTICE_NODE in page:
        page = manual.page("start/install.md", "## A practice node", "## Upgrade") + page
    with open_shell(folder) as shell:
        for language, block in BLOCK.findall(page):
            if language == "python" and (name := re.match(r"# (\w+\.py)\n", block)):
                (folder / name[1]).write_text(block)
            for command, shown in COMMAND.findall(block):
                code, lines = shell.type(command)
                transcript = "\n".join((f"$ {command}", *lines))
                assert code == int(command.partition("exits with ")[2] or 0), transcript
                for line in shown.splitlines():
                    assert shell.has_printed(line, lines), f"{line!r} is not in:\n{transcript}"
