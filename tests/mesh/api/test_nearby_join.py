"""`mesh.join` without a ticket, where a stand-in replaces mDNS, and a person declines."""

import asyncio
import os
import pty
import sys
import threading
from contextlib import nullcontext
from functools import partial
from types import SimpleNamespace

import pytest

import mesh
from mesh.api import nearby_join
from mesh.transport.nearby import Nearby


@pytest.fixture
def meshes(monkeypatch):
    found = [Nearby("tag", "acme\x1b[2J", 2)]
    network = SimpleNamespace(meshes=lambda: found)
    monkeypatch.setattr(nearby_join, "browse", lambda: nullcontext(network))
    monkeypatch.setattr(nearby_join, "_LISTEN_S", 0)
    return found


@pytest.fixture
def keyboard(monkeypatch):
    near, far = pty.openpty()
    with os.fdopen(near, "wb", buffering=0) as keys, os.fdopen(far) as stdin:
        monkeypatch.setattr(sys, "stdin", stdin)
        yield keys


@pytest.fixture
def join(tmp_path, meshes):
    yield partial(mesh.join, home=tmp_path / "agent", listen=[])
    assert not (tmp_path / "agent").exists()


def test_a_person_may_decline(join, keyboard, capsys):
    keyboard.write(b"n\n")
    with pytest.raises(mesh.Precondition, match="none of those listed"), join():
        pass
    assert "acme?[2J  (2 members here)\njoin it?" in capsys.readouterr().err


def test_an_empty_network_is_named(join, keyboard, meshes):
    meshes.clear()
    with pytest.raises(mesh.Precondition, match="no mesh was found"), join():
        pass


def test_nobody_is_asked_without_a_terminal(join, monkeypatch, capsys):
    monkeypatch.setattr(sys, "stdin", None)
    with pytest.raises(mesh.Precondition) as refused, join():
        pass
    assert "in a terminal" in refused.value.hint and not capsys.readouterr().err


def test_nobody_is_asked_without_mdns(join, keyboard, capsys):
    with pytest.raises(mesh.Precondition), join(mdns=False):
        pass
    assert not capsys.readouterr().err


def test_a_cancelled_question_leaves_the_next_line_to_the_program(join, keyboard, monkeypatch):
    asked = threading.Event()
    monkeypatch.setattr(sys, "stderr", SimpleNamespace(write=len, flush=asked.set))

    async def enter():
        async with join():
            pass

    async def impatient():
        joining = asyncio.create_task(enter())
        assert await asyncio.to_thread(asked.wait, 60)
        joining.cancel()
        await joining

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(impatient())
    keyboard.write(b"mine\n")
    assert sys.stdin.readline() == "mine\n"
