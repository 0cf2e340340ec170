"""
The oldest version of each framework that an integration accepts.

An older one may fail only after a request was paid for, and then does so in each attempt. So an
integration checks the version when it is imported, before its worker can claim a task.
"""

from __future__ import annotations

import re
from importlib import metadata
from typing import Final

#: By distribution, the oldest version that was seen to work. This package's extras require the
#: versions that are tested.
OLDEST: Final = {
    "langchain": "1.5.3",
    "langgraph": "1.3.6",
    "openai-agents": "0.30",
    "pydantic-ai-slim": "2.79",
}


def require_version(distribution: str) -> None:
    """Raise ImportError if the installed *distribution*, a key of `OLDEST`, is too old."""
    try:
        installed = metadata.version(distribution)
    except metadata.PackageNotFoundError:
        # Either the import of the framework fails next, or it is a copy without metadata.
        return
    oldest = OLDEST[distribution]
    release = _release(installed)
    # A build from a repository without tags calls itself 0.0.0.
    if any(release) and release < _release(oldest):
        raise ImportError(
            f"{distribution} {installed} is too old for mesh.integrations, which needs {oldest} or "
            f"later; run: pip install --upgrade '{distribution}>={oldest}'"
        )


def _release(version: str) -> tuple[int, ...]:
    """Return the leading numbers of *version*, so that a pre-release counts as its release."""
    numbers = re.match(r"\d+(\.\d+)*", version or "")
    return tuple(map(int, numbers[0].split("."))) if numbers else ()
