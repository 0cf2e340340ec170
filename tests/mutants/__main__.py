"""
Run mutation testing on packages: `python -m tests.mutants crdt`.

The run can be stopped and resumed at any time; a function's results are kept until it changes.
`--again` reruns the unjudged survivors against the current tests, and `--survivors` prints them.
`judged.toml` lists the accepted survivors, each with its reason.
"""

from __future__ import annotations

import argparse
import resource
import sys
from typing import Final

from tests.mutants.judge import Verdicts, is_judged
from tests.mutants.stage import STAGE_BY_PACKAGE, prepare
from tests.mutants.work import confirm, run

#: The address space limit, so that a mutant that allocates endlessly fails instead of the machine.
_MEMORY_MAX: Final = 4 << 30


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    parser.add_argument(
        "packages", nargs="*", help=f"of {', '.join(STAGE_BY_PACKAGE)}; all by default"
    )
    parser.add_argument("--survivors", action="store_true", help="only print, run nothing")
    parser.add_argument("--again", action="store_true", help="only those that survived before")
    args = parser.parse_args()
    hard = resource.getrlimit(resource.RLIMIT_AS)[1]
    resource.setrlimit(resource.RLIMIT_AS, (_MEMORY_MAX, hard))
    unjudged = 0
    for name in args.packages or STAGE_BY_PACKAGE:
        stage = STAGE_BY_PACKAGE[name]
        if not args.survivors:
            prepare(stage)
            run(stage, again=args.again, is_judged=is_judged)
            confirm(stage, is_judged=is_judged)
        verdicts = Verdicts.read(stage)
        print(verdicts.table())
        for mutant in verdicts.unjudged():
            print(mutant.describe())
        unjudged += len(verdicts.unjudged())
    return min(unjudged, 1)


if __name__ == "__main__":
    sys.exit(main())
