"""Local file names for attachments. Any member can set an attachment's name to any text."""

from typing import Final

NAME_BYTES_MAX: Final = 200


def safe_file_name(name: str) -> str:
    """Sanitize *name* into a file name with no path separator and no leading dot or hyphen."""
    cleaned = "".join(c if c.isprintable() and c not in "/\\" else "_" for c in name).strip()
    cleaned = cleaned.encode()[:NAME_BYTES_MAX].decode(errors="ignore")
    return f"_{cleaned[1:]}" if cleaned[:1] in {"", ".", "-"} else cleaned
