"""Local file names for attachments. Any member can set an attachment's name to any text."""

from typing import Final

NAME_BYTES_MAX: Final = 200


def safe_file_name(name: str) -> str:
    """Return *name* as a single path component that is neither hidden nor an option."""
    kept = "".join(c if c.isprintable() and c not in "/\\" else "_" for c in name).strip()
    kept = kept.encode()[:NAME_BYTES_MAX].decode(errors="ignore")
    return f"_{kept[1:]}" if kept[:1] in {"", ".", "-"} else kept
