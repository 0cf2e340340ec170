"""MkDocs hook that builds the site's navigation from the headings and links of docs/index.md."""

from __future__ import annotations

import re
from collections.abc import MutableMapping
from pathlib import Path
from typing import Any


def on_config(config: MutableMapping[str, Any]) -> None:
    """Make each second-level heading of the index a section with the pages linked under it."""
    _, *sections = Path(config["docs_dir"], "index.md").read_text().split("\n## ")
    config["nav"] = ["index.md"] + [
        {section.partition("\n")[0]: re.findall(r"\]\(([\w/-]+\.md)\)", section)}
        for section in sections
    ]
