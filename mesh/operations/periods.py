"""Warns about a period such as `1M`, which means a minute here and a month in other programs."""

from __future__ import annotations

import re
from typing import Final

from mesh.operations.context import Context

_CAPITAL_M: Final = re.compile(r"(?<![A-Za-z])M(?![A-Za-z])")


def warn_if_meant_as_months(context: Context, text: str) -> None:
    if _CAPITAL_M.search(text):
        context.warn(f"in {text!r:.40}, M means minutes, not months; for a month, write 30d")
