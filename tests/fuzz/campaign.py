"""Running libFuzzer on one target, and parsing its statistics."""

from __future__ import annotations

import hashlib
import re
import resource
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from types import FrameType
from typing import Final

from attrs import frozen

from tests.fuzz.target import CORPUS, CRASHERS, INPUT_S_MAX, ROOT, Target, find, saved_inputs

Line = tuple[str, int, int]

#: Memory limit of the whole process, in MiB: interpreter, corpus and retained allocations.
RSS_MIB_MAX: Final = 768
#: Bytes that one call of `merge_corpus` may add.
KEPT_BYTES_MAX: Final = 12_000
_UNDER_TEST: Final = tuple(f"{ROOT}/{name}/" for name in ("crdt", "capability", "mesh"))
_WORDS_KEPT: Final = 6_000
_EXECUTED: Final = re.compile(r"stat::number_of_executed_units:\s*(\d+)")
_SEEN: Final = re.compile(r"cov: (\d+) ft: (\d+) corp: (\d+)")
_WRITTEN: Final = re.compile(r"Test unit written to (\S+)")


@frozen
class RunStats:
    """
    The statistics of one fuzzing run.

    `edges` is libFuzzer's coverage: the edges of the code under test that any input took.
    `features` also reflects how often an edge was taken, and which values were compared.
    """

    target: str
    executions: int
    cpu_s: float
    edges: int
    features: int
    #: The path of the failing input; empty if there is none.
    finding: str
    words: str

    def line(self) -> str:
        how = f"broken by {self.finding}" if self.finding else "no finding"
        return (
            f"{self.target}: {self.executions} executions in {self.cpu_s:.0f} CPU s, "
            f"{self.edges} edges, {self.features} features, {how}"
        )


def write_seeds(target: Target, folder: Path) -> None:
    """Write a target's seed inputs to files named by their hash, as libFuzzer does."""
    folder.mkdir(parents=True, exist_ok=True)
    for data in target.seeds():
        (folder / hashlib.sha1(data).hexdigest()).write_bytes(data)


def campaign(name: str, corpus: Path, *, seconds: int, seed: int = 0) -> RunStats:
    """Fuzz one target on one core for *seconds* of wall time."""
    corpus.mkdir(parents=True, exist_ok=True)
    crashers = CRASHERS / name
    crashers.mkdir(parents=True, exist_ok=True)
    command = [
        # libFuzzer limits peak memory, which a child inherits from this process. A shell's child
        # inherits only the shell's.
        *("sh", "-c", '"$@"; exit $?', "sh"),
        *(sys.executable, "-m", "tests.fuzz.run", name),
        *(f"-max_total_time={seconds}", f"-seed={seed}", f"-rss_limit_mb={RSS_MIB_MAX}"),
        *(f"-timeout={2 * INPUT_S_MAX}", f"-artifact_prefix={crashers}/"),
        *("-print_final_stats=1", "-verbosity=1"),
        *map(str, _folders(corpus, CORPUS / name, crashers)),
    ]
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(
        command, cwd=ROOT, capture_output=True, text=True, errors="replace", check=False
    )
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    output = done.stdout + done.stderr
    seen, written = _SEEN.findall(output), _WRITTEN.search(output)
    executed = _EXECUTED.search(output)
    if not any(crashers.iterdir()):
        crashers.rmdir()
    if written is None and done.returncode:
        raise RuntimeError(f"the fuzzer did not run: {output[-_WORDS_KEPT:]}")
    return RunStats(
        target=name,
        executions=int(executed[1]) if executed else 0,
        cpu_s=after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime,
        edges=int(seen[-1][0]) if seen else 0,
        features=int(seen[-1][1]) if seen else 0,
        finding=written[1] if written else "",
        words=_failure_text(output) if written else "",
    )


def merge_corpus(name: str, found: Path) -> int:
    """Add the inputs in *found* that increase coverage, smallest first; return how many."""
    target, seen, room, taken = find(name), set[Line](), KEPT_BYTES_MAX, 0
    for path in saved_inputs(name):
        seen |= _lines(target, path.read_bytes())
    for path in sorted(found.iterdir(), key=lambda path: (path.stat().st_size, path.name)):
        data = path.read_bytes()
        fresh = _lines(target, data) - seen
        if fresh and len(data) <= room:
            seen |= fresh
            room -= len(data)
            taken += 1
            shutil.copyfile(path, CORPUS / name / path.name)
    return taken


def _lines(target: Target, data: bytes) -> set[Line]:
    """Return the pairs of consecutive source lines that the input *data* executes."""
    seen: set[Line] = set()
    last: list[int] = [0]

    def trace(frame: FrameType, event: str, _argument: object) -> Callable[..., object] | None:
        code = frame.f_code.co_filename
        if not code.startswith(_UNDER_TEST):
            return None
        if event == "line":
            seen.add((code, last[0], frame.f_lineno))
            last[0] = frame.f_lineno
        return trace

    sys.settrace(trace)
    try:
        target.run(data)
    finally:
        sys.settrace(None)
    return seen


def _failure_text(output: str) -> str:
    """Return the Python traceback in the fuzzer's output, or else the output's end."""
    at = output.find("Uncaught Python exception")
    return (
        output[at:].split("\n\n", maxsplit=1)[0][:_WORDS_KEPT] if at >= 0 else output[-_WORDS_KEPT:]
    )


def _folders(*folders: Path) -> Iterable[Path]:
    """Return the existing folders without duplicates. New inputs go into the first."""
    return dict.fromkeys(folder for folder in folders if folder.is_dir())
