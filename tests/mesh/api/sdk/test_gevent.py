"""Synchronous sessions in the greenlets of gevent, as under `gunicorn -k gevent`."""

import os
import subprocess
import sys

import pytest

import mesh
from tests.cli.machine import ROOT

PATCHED = """
from gevent import monkey
monkey.patch_all()
import sys, gevent, gevent.event, mesh
"""
OVERLAPPING = """
opened, ended = [gevent.event.Event() for _ in range(3)], [gevent.event.Event() for _ in range(3)]
def view(number):
    with mesh.connect() as m:
        opened[number].set()
        gevent.wait(opened)
        gevent.wait(ended[:number])
        title = m.create(f"Request {number}").title
    ended[number].set()
    return title
print(*[it.get() for it in [gevent.spawn(view, number) for number in range(3)]], sep=",")
with mesh.connect() as m:
    task = m.create("Count", input="one two")
    m.serve(lambda task: len((task.input or "").split()), under="/", until_empty=True)
    print(m.result(task))
"""
OWN_NODE = """
try:
    with mesh.init(home=sys.argv[1], mdns=False):
        pass
except mesh.Precondition as error:
    print(error.hint)
"""
SESSION = """
try:
    with mesh.connect():
        pass
except mesh.Precondition as error:
    print(error.hint)
"""

pytestmark = [pytest.mark.new_interpreter, pytest.mark.integration, pytest.mark.full]


def run(program, home, before_patch=""):
    done = subprocess.run(
        [sys.executable, "-c", before_patch + PATCHED + program, str(home)],
        cwd=ROOT,
        env={**os.environ, "MESH_HOME": str(home)},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def test_sessions_overlap_and_end_one_by_one(tmp_path):
    with mesh.init(home=tmp_path / "home", mdns=False, listen=[]):
        assert run(OVERLAPPING, tmp_path / "home") == ["Request 0,Request 1,Request 2", "2"]


def test_a_node_inside_the_program_is_refused_with_a_remedy(tmp_path):
    assert "mesh up" in run(OWN_NODE, tmp_path / "home")[0]
    assert not (tmp_path / "home").exists()


def test_a_patch_after_the_import_is_refused_with_a_remedy(tmp_path):
    """As in https://github.com/gevent/gevent/issues/973, and under `gunicorn --preload`."""
    (hint,) = run(SESSION, tmp_path / "home", before_patch="from mesh import connect")
    assert "before all other imports" in hint
