"""
Fuzz one decoder: `python -m tests.fuzz TARGET --seconds 600`.

Inputs that reach new code are added to the corpus folder. Failing inputs are written to
`tests/fuzz/crashers/TARGET`, where the quick tests replay them. `python -m tests.fuzz --all` runs
or resumes the long campaign of `make fuzz`, and `--table` shows its progress.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable
from pathlib import Path

from tests.fuzz.campaign import RunStats, campaign, merge_corpus, write_seeds
from tests.fuzz.progress import fuzz, table
from tests.fuzz.target import CORPUS, MODULES, find


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument("target", nargs="?", choices=sorted(MODULES))
    parser.add_argument(
        "--all",
        nargs="*",
        choices=sorted(MODULES),
        metavar="TARGET",
        help="go on with the long campaign, for these targets or for all",
    )
    parser.add_argument("--table", action="store_true", help="how far the long campaign is")
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--corpus", type=Path, help="where inputs are found and kept")
    parser.add_argument("--seed", type=int, default=0, help="0: another one on every run")
    parser.add_argument("--plant", action="store_true", help="only write the first inputs")
    parser.add_argument("--keep", type=Path, help="take up what is new in this folder, and end")
    args = parser.parse_args()
    if args.all is not None:
        return _go_on(args.all or MODULES)
    if args.table:
        print(*table(), sep="\n")
        return 0
    if args.target is None:
        parser.error("which target?")
    corpus = args.corpus or CORPUS / args.target
    if args.plant:
        write_seeds(find(args.target), corpus)
        return 0
    if args.keep:
        print(f"{args.target}: {merge_corpus(args.target, args.keep)} inputs kept")
        return 0
    tally: RunStats = campaign(args.target, corpus, seconds=args.seconds, seed=args.seed)
    print(tally.line())
    if tally.finding:
        print(f"{tally.finding}\n{tally.words}", file=sys.stderr)
    return bool(tally.finding)


def _go_on(names: Iterable[str]) -> int:
    tallies = []
    for name in names:
        tallies.append(fuzz(name))
        print(tallies[-1].line(), flush=True)
    return any(tally.finding for tally in tallies)


if __name__ == "__main__":
    sys.exit(main())
