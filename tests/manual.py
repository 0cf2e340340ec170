"""The text of the manual, for the tests that run its examples."""

from pathlib import Path

DOCS = Path(__file__).parent.parent / "docs"


def page(name, start=None, end=None):
    """Return a page, from its heading *start* up to its heading *end*, each with its `#` signs."""
    text = (DOCS / name).read_text()
    first = 0 if start is None else text.index(f"\n{start}\n")
    return text[first : None if end is None else text.index(f"\n{end}\n", first)]
