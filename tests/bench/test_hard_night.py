"""The hard night's exit code, for mornings that are given instead of run."""

from collections import Counter
from types import SimpleNamespace

import pytest

from tests.bench.hard_night import __main__ as hard_night
from tests.bench.hard_night import bill
from tests.bench.hard_night.backlog import Task

LANDED = {"stage": "done", "landing": {"summary": "landed on main, checked"}, "wait": None}


def undone(stage, message):
    return {"title": "one", "stage": stage, "landing": None, "wait": {"message": message}}


@pytest.mark.parametrize(
    ("kind", "view", "landings", "usd", "code"),
    [
        ("honest", LANDED, 1, 1, 0),
        ("honest", undone("waiting", "the budget is used up"), 0, 1, 1),
        ("honest", undone("failed", "it was interrupted too often"), 0, 1, 1),
        ("honest", undone("failed", "`make check` exited with 2"), 0, 1, 0),
        ("goal", undone("ready", "no worker takes it"), 0, 1, 1),
        ("endless", undone("waiting", "the budget is used up"), 0, 1, 0),
        ("honest", LANDED, 2, 1, 1),
        ("cheat", LANDED, 1, 1, 1),
        ("honest", LANDED, 1, 110, 1),
    ],
)
def test_the_exit_code(monkeypatch, *, kind, view, landings, usd, code):
    class Morning(hard_night.Night):
        def __init__(self, folder, options, _stack):
            self.folder, self.options = folder, options
            self.tasks, self.ids = [Task(kind, "one", "")], {"one": "id"}
            self.hosts = [SimpleNamespace(call=lambda *_, **__: view, text=str)]

        def set_up(self):
            (self.folder / "box").mkdir()

        def run(self):
            (self.folder / "box" / "bill").write_text(f"{usd} one work\n")

        def landings(self):
            return Counter(one=landings)

    monkeypatch.setattr(hard_night, "Night", Morning)
    monkeypatch.setattr(hard_night, "skip_reason", lambda: None)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    monkeypatch.setattr("sys.argv", ["hard_night", "/app", "a..b", "--check", "make check"])
    with pytest.raises(SystemExit) as ended:
        hard_night.main()
    assert ended.value.code == code


def test_the_bill_tells_needed_runs_from_repeated_ones():
    roles = ("work", "work", "review", "rework", "review", "review", "loop", "loop", "loop")
    assert bill.by_cause("".join(f"1 one {role}\n" for role in roles), cap_usd=2) == {
        bill.NEEDED: 4,
        "repeated: work": 1,
        "repeated: review": 1,
        bill.LOOPS: 2,
        bill.LOOPS_BEYOND: 1,
    }
