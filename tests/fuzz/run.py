"""
The child process of `python -m tests.fuzz`, which runs one target under libFuzzer.

Usage: `python -m tests.fuzz.run TARGET [libFuzzer options] [folders]`. libFuzzer exits the process
when it finishes or finds a failure, so a parent process must collect the results.
"""

from __future__ import annotations

import sys
from itertools import count
from typing import Final

import atheris

with atheris.instrument_imports(include=["crdt", "capability", "mesh"]):
    from tests.fuzz.target import find, run_measured, time_limit

    TARGET: Final = find(sys.argv[1])

from tests.fuzz import packed

#: Tracing allocations makes Python three times slower, so only every nth input is measured.
_MEASURED_EVERY: Final = 257
_executions: Final = count()


def one_input(data: bytes) -> None:
    with time_limit():
        if next(_executions) % _MEASURED_EVERY:
            TARGET.run(data)
        else:
            run_measured(TARGET, data)


def mutate(data: bytes, size_max: int, seed: int) -> bytes:
    return packed.mutate(data, size_max, seed, atheris.Mutate, prefix=TARGET.prefix)


def cross(one: bytes, two: bytes, size_max: int, seed: int) -> bytes:
    return packed.cross(one, two, size_max, seed, prefix=TARGET.prefix)


def main() -> None:
    shaped = {"custom_mutator": mutate, "custom_crossover": cross}
    options = [sys.argv[0], f"-max_len={TARGET.size_max}", *sys.argv[2:]]
    atheris.Setup(options, one_input, **(shaped if TARGET.is_packed else {}))
    atheris.Fuzz()


if __name__ == "__main__":
    main()
