"""The code blocks of the manual's Python pages."""

import re
import subprocess
import sys
from contextlib import contextmanager

from tests import manual

BLOCK = re.compile(r"```python\n(.*?)```", re.DOTALL)
PAGES = ("start/python-swarm", "reference/python/swarms", "guides/simulate-partitions")
BLOCKS = [block for name in PAGES for block in BLOCK.findall(manual.page(f"{name}.md"))]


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
