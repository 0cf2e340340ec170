"""`mesh answer TASK yes` at a shell prompt, and in a script, when the task has asked before."""

import os
import pty
import shlex
import subprocess
import sys

import pytest

from cli.client.session import _AGENT_MARKERS, _IDS
from mesh.testing import Cluster
from tests.cli.machine import ROOT

pytestmark = [pytest.mark.integration, pytest.mark.full]


def handler(task):
    return [task.confirm(f"Refund 2*{amount}*10 $?") for amount in (5, 5000)]


def at_terminal(home, line, reply):
    """Type *line* and then *reply* into an interactive shell; return what the command prints."""
    command = shlex.join([sys.executable, "-m", "cli", "--home", str(home)])
    typed = line.replace("mesh", command)
    agents = {*_AGENT_MARKERS, *_IDS}
    environment = {name: value for name, value in os.environ.items() if name not in agents}
    ours, theirs = pty.openpty()
    with os.fdopen(ours, "wb", buffering=0) as keyboard, os.fdopen(theirs, "rb") as terminal:
        keyboard.write(f"{typed}; exit\n{reply}\n".encode())
        return subprocess.run(
            ["bash", "--norc", "--noediting", "-i"], stdin=terminal, stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT, text=True, cwd=ROOT, env=environment, check=False,
            start_new_session=True,
        ).stdout  # fmt: skip


@pytest.mark.parametrize(
    ("line", "reply", "is_asked", "is_answered"),
    [
        ("mesh answer /Complaint yes", "", True, False),
        ("mesh answer /Complaint yes", "y", True, True),
        ("mesh --json answer /Complaint yes", "", False, True),
        ("sh <(echo mesh answer /Complaint yes)", "", False, True),
    ],
    ids=["enter", "yes", "json", "script"],
)
def test_only_a_person_at_a_prompt_is_asked_again(line, reply, is_asked, is_answered):
    with Cluster(["desk"]) as cluster, cluster.connect("desk") as m:
        m.create("Complaint")
        m.serve(handler, under="/", until_empty=True)
        first = at_terminal(cluster.home("desk"), "mesh answer /Complaint yes", "")
        assert "you said yes to:\n    Refund 2*5*10 $?" in first and "[y/N]" not in first
        m.serve(handler, under="/", until_empty=True)
        second = at_terminal(cluster.home("desk"), line, reply)
        assert ("now asks:\n    Refund 2*5000*10 $?" in second) == is_asked
        assert (m.questions() == []) == is_answered
