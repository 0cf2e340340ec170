"""The digests of a step's function, between releases and between versions of Python."""

import pytest

from mesh.api.sdk.replay import catches
from mesh.api.sdk.replay.digests import digests_of
from tests.mesh.api.sdk.stepping import failure, serve

SOURCE = """
def calls(release):
    return [
        str.upper,
        lambda: release("order", 17),
        lambda: [release(it.name, "now") for it in sorted(ORDERS)],
        [lambda: release(1) for _ in "a"][0],
    ]
"""


def fingerprints():
    names = {}
    exec(SOURCE, names)
    return [digests_of(function, (), {}, "salt")[1] for function in names["calls"](print)]


def test_the_digests_of_0_10_0_stay():
    found = [(it.digest, it.functions) for it in fingerprints()[:2]]
    assert found == [
        ("4e78e53042f72f9d", "dcb3e2de109a997b"),
        ("ed390802c5671598", "edd3fc8333936f97"),
    ]


def test_the_portable_digests_are_those_of_python_3_11_to_3_13():
    assert [(it.portable_digest, it.portable_functions) for it in fingerprints()] == [
        ("4e78e53042f72f9d", "dcb3e2de109a997b"),
        ("ed390802c5671598", "1d85d3217dd2aa5e"),
        ("ed390802c5671598", "d33cb6cff54e2c6c"),
        ("ed390802c5671598", "bd27e3794c022ce1"),
    ]


@pytest.mark.integration
@pytest.mark.parametrize("is_same_call", [True, False])
@pytest.mark.parametrize("first_worker", ["the same", "other Python", "0.10.0"])
def test_a_retry_knows_its_clean_up(m, jobs, monkeypatch, first_worker, is_same_call):
    def pay():
        if len(runs) == 1:
            raise ConnectionError("reset")

    def handler(task):
        runs.append(task.attempt)
        try:
            task.step("pay", pay)
        finally:
            is_first = len(runs) == 1
            task.step("clean up", (lambda: "close") if is_first or is_same_call else lambda: "open")

    def as_follower(self, call):
        follower = real(self, call)
        if first_worker == "0.10.0":
            del follower["portable"]
        elif first_worker == "other Python":
            follower["functions"] = "another digest"
            follower["portable"]["python"] = "3.0"
        return follower

    runs = []
    real = catches.Catches._as_follower
    task = m.create("Order", under=jobs, retries=0)
    with monkeypatch.context() as patch:
        patch.setattr(catches.Catches, "_as_follower", as_follower)
        serve(m, handler, task, replay=True)
    m.redrive(task)
    serve(m, handler, task, replay=True)
    if is_same_call:
        assert m.show(task).stage == "done"
    else:
        assert "another item or action" in failure(m, task)
