"""The code blocks of the manual's Python pages."""

import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from tests import manual

BLOCK = re.compile(r"```python\n(.*?)```", re.DOTALL)
PAGES = ("start/python-swarm", "reference/python/swarms", "guides/simulate-partitions")
BLOCKS = [block for name in PAGES for block in BLOCK.findall(manual.page(f"{name}.md"))]


def with_cases(page):
    """Return a page of the Python reference, and after it its section of `cases.md`."""
    cases = Path(__file__).with_name("cases.md").read_text()
    section = cases.partition(f"\n## {page}\n")[2].partition("\n## ")[0]
    return manual.page(f"reference/python/{page}.md") + section


def block(page, name):
    text = manual.page(page)
    [code] = re.findall(rf"```python\n(# {name}\n.*?)```", text, re.DOTALL)
    return code


@contextmanager
def python(*arguments, **options):
    with subprocess.Popen([sys.executable, *arguments], text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()
