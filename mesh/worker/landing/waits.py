"""Telling the node why a delivery waits."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from mesh.core.errors import MeshError
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.git.remotes.push_rate import PushRate
from mesh.worker.protocols import Client
from mesh.worker.shell import mask


def report(client: Client, task: str, error: MeshError | None) -> None:
    """
    Make *error* the wait of *task*, or end its wait.

    Call this after every try, and keep no record of it: anyone may have changed the wait since, and
    the node drops repetitions.
    """
    wait: dict[str, Any] = {}
    if error is not None:
        wait = {
            "code": error.code,
            "message": valid_unicode(mask(error.message))[:1_900],
            "hint": valid_unicode(mask(error.hint))[:900],
            "needs_person": not error.retryable,
        }
    # The task may have moved on, and otherwise the next try reports again.
    with suppress(MeshError):
        client.call("landing_wait", {"node": task, **wait})


@contextmanager
def for_push(rate: PushRate, client: Client, task: str) -> Iterator[bool]:
    """
    Wait until the *rate* allows a push for *task*, with that as its wait; yield whether it had to.

    The wait can be long, so decide only afterwards whether the push is still wanted.
    """
    with rate.explained(partial(report, client, task)), rate.reserved() as has_waited:
        yield has_waited


def line(subject: str, error: MeshError) -> str:
    """Return what a lander prints when *subject* starts to wait."""
    return f"waiting {subject}  {error.message}{error.hint and ' — '}{error.hint}"
