"""The checkers, in one module for each subject. A new module of this package needs no entry."""

from __future__ import annotations

import importlib
import pkgutil

from tests.judging.findings import CHECKERS
from tests.judging.history import History

for _module in pkgutil.iter_modules(__path__):
    importlib.import_module(f"{__name__}.{_module.name}")


def violations(history: History) -> list[tuple[str, str]]:
    """Return the checker and the text of each finding that has no allowance."""
    return [
        (name, finding.text)
        for name, check in CHECKERS.items()
        for finding in check(history)
        if not finding.allowance
    ]
