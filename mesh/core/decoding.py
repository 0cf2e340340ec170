"""Decoding text that should be UTF-8, without losing what was written in an older encoding."""

from __future__ import annotations

import codecs
from typing import Final

#: An error handler that reads stray bytes as Windows-1252, which includes Latin-1's letters.
AS_WESTERN: Final = "mesh-as-western"


def _as_western(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    stray = error.object[error.start : error.end]
    # Five bytes have no character there, and keep their number.
    return "".join(bytes([n]).decode("cp1252", "ignore") or chr(n) for n in stray), error.end


codecs.register_error(AS_WESTERN, _as_western)


def decode_typed(data: bytes) -> tuple[str, bool]:
    """Return the text that an editor has saved, and whether its encoding had to be guessed."""
    is_wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        text = data.decode("utf-16" if is_wide else "utf-8-sig")
    except UnicodeDecodeError:
        return data.decode("utf-8-sig", AS_WESTERN).replace("\r\n", "\n"), True
    return text.replace("\r\n", "\n"), False
