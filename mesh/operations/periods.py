"""Refuses a period such as `1M`, which would be a minute here and is a month in other programs."""

from __future__ import annotations

import re
from typing import Final

from mesh.core.errors import Mistake

_CAPITAL_M: Final = re.compile(r"(?<![A-Za-z])M(?![A-Za-z])")


def refuse_months(text: str) -> None:
    if _CAPITAL_M.search(text):
        raise Mistake(
            f"in {text!r:.40}, M could mean minutes or months",
            hint="write 1m for a minute, or 30d for a month",
        )
