"""The programs of the README and the Python guides, as they are written."""

import re
import runpy
import sys
from functools import partial

import pytest

import mesh
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.pages import BLOCK, BLOCKS

pytestmark = pytest.mark.integration
LINES = [
    "Fast delivery {'mood': 'good', 'score': 0.9}",
    "It broke in a day {'mood': 'bad', 'score': 0.9}",
]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    """Save the guide's files, and keep their nodes on loopback."""
    for block in BLOCKS:
        if name := re.match(r"# (\w+\.py)\n", block):
            (tmp_path / name[1]).write_text(block)
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    for name in ("init", "join"):
        local = partial(getattr(mesh, name), listen=[("127.0.0.1", 0)], mdns=False)
        monkeypatch.setitem(vars(mesh), name, local)
    yield
    for name in ("labels", "model"):
        sys.modules.pop(name, None)


def function(name):
    names = runpy.run_path("labels.py")
    exec(next(block for block in BLOCKS if f"async def {name}(" in block), names)
    return names[name]


@pytest.mark.quick
def test_the_readmes_swarm_runs(capsys):
    swarm, *_ = BLOCK.findall((ROOT / "README.md").read_text())
    exec(swarm.replace("* 300", "* 1").replace("sleep(1)", "sleep(0)"), {"__name__": "__main__"})
    expected = ["Fast delivery {'words': 2}", "It broke in a day {'words': 5}"]
    assert sorted(capsys.readouterr().out.splitlines()) == expected


def test_the_batch_is_labelled_and_a_second_run_calls_no_model(capsys, caplog):
    for _ in range(2):
        runpy.run_path("labels.py", run_name="__main__")
        printed = capsys.readouterr().out.splitlines()
        assert sorted(printed) == sorted(f"{n} {LINES[n % 2]}" for n in range(100))
    with mesh.init(home="hub") as m:
        m.set_budget("/Reviews", cost=5, hard=True)
        m.set_rate("/Reviews", "100/1m")
        assert m.call(function("cost_of"), m.session, "/Reviews") == 0.1
        assert m.call(function("cost_of"), m.session, m.list(under="/Reviews")[0].id) == 0.001
        [budget] = m.show("/Reviews")["budgets"]
    assert (budget["used"]["runs"], budget["used"]["cost_usd"]) == (100, 0.1)
    assert budget["period_s"] == 86_400
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.full
def test_a_further_agent_joins_and_serves(monkeypatch):
    with mesh.init(home="hub") as m:
        task = m.create("x", under=m.create("Reviews", kind="swarm"), input={"text": "fine"})
        monkeypatch.setenv("MESH_TICKET", m.invite(reusable=True))
        monkeypatch.setattr(sys, "argv", ["agent.py", "agent-1"])
        runpy.run_path("agent.py", run_name="__main__")
        assert m.result(task, timeout_s=30) == {"mood": "good", "score": 0.9}


def test_the_guides_own_test_passes():
    runpy.run_path("test_labels.py")["test_work_that_was_done_offline_arrives"]()
