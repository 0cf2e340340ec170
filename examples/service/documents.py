"""The service's kinds of task. The web application imports these, and none of the worker's code."""

from dataclasses import dataclass

import mesh


@dataclass
class Upload:
    """The input of a review. The file itself is attached to the task."""

    name: str


@dataclass
class Verdict:
    """The result of a review."""

    summary: str
    published: bool


app = mesh.App("Documents")
review = mesh.Handler[Upload, Verdict](app, "review", timeout="15m")
digest = mesh.Handler[None, dict[str, int]](app, "digest", timeout="1h", priority="low")
