"""
Generate the methods of the synchronous SDK: `python -m tools.blocking_sdk`.

They are those of `mesh/api/sdk/verbs.py` without `async` and `await`, so they are written only
once.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SDK = ROOT / "mesh" / "api" / "sdk"
BLOCKING_MODULE = SDK / "blocking_verbs.py"
HEAD = '''"""
Operations as synchronous methods.

Generated from `verbs.py` by `python -m tools.blocking_sdk`; edit that file instead.
"""
'''


def blocking_source() -> str:
    """Return the source of the synchronous SDK: the async one without `async` and `await`."""
    text = (SDK / "verbs.py").read_text(encoding="utf-8")
    text = HEAD + text.partition('"""\n')[2]
    text = re.sub(r"\basync def\b", "def", text)
    text = re.sub(r"\bawait ", "", text).replace("class Verbs:", "class BlockingVerbs:")
    text = text.replace("class Aliases(Verbs):", "class BlockingAliases(BlockingVerbs):")
    # Rejoin lines that were split because of `await`; this can take several passes.
    while (formatted := _formatted(text)) != text:
        text = formatted
    return text


def _formatted(text: str) -> str:
    command = [
        sys.executable,
        "-m",
        "ruff",
        "format",
        "--stdin-filename",
        str(BLOCKING_MODULE),
        "-",
    ]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=True, cwd=ROOT)
    return done.stdout


if __name__ == "__main__":
    BLOCKING_MODULE.write_text(blocking_source(), encoding="utf-8")
