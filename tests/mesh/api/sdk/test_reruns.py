"""The second run of a batch: `by_input`, the warnings of `map`, and `reopen`."""

import json
import re
import sys

import pytest

import mesh
from cli.output.query import report
from mesh.api.sdk import mapping, reruns
from mesh.api.sdk.reruns import InputKeys
from tests.mesh.api.sdk.batch_runs import Worker, begin, outcomes

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch):
    monkeypatch.setattr(mapping, "BATCH_TASKS", 3)


@pytest.fixture
def worker(node_home, jobs):
    with Worker(node_home, jobs) as serving:
        yield serving


def table(m, jobs):
    rows = m.ask("batch_page", under=jobs, batch="march")["rows"]
    assert m.ask("export", node=jobs, batch="march")["count"] == len(rows)
    return sorted(json.loads(row["input"]) for row in rows)


def test_the_keys_of_inputs_never_change():
    keys = InputKeys()
    texts = ['{"b": 1, "a": "é"}', '{"a":"\\u00e9","b":1}', "1", "1.0", '"1"', "true"]
    found = [keys.next(text) for text in texts]
    assert found[:2] == ["c4b83fa50f67297956056af679563277:1", "c4b83fa50f67297956056af679563277:2"]
    assert len({key.partition(":")[0] for key in found}) == 5


@pytest.mark.parametrize("shape", [list, iter])
def test_only_edited_and_inserted_rows_are_paid_for(m, jobs, worker, shape, caplog):
    first = ["a", "b", "b", {"x": 1, "y": 2}, "c", None]
    second = ["new", {"y": 2, "x": 1}, "b", None, "C", "b", "b", "a"]
    for rows in (first, second, second):
        found = outcomes(m, shape(rows), jobs, by_input=True)
        assert [done.result for done in found] == [done.input for done in found] == rows
        assert len({done.id for done in found}) == len(rows)
    assert sorted(worker.calls[len(first) :]) == ["C", "b", "new"]
    assert caplog.text == ""
    summary = m.ask("report", node=jobs)
    assert [(it["tasks"], it["latest_size"]) for it in summary["batches"]] == [(9, 8)]
    assert "its latest run had 8" in report(summary)


@pytest.mark.parametrize("shape", [list, iter])
def test_the_table_has_the_rows_of_the_latest_run(m, jobs, worker, shape, caplog):
    for rows in ("abcd", "ab", "abXd", "abcd", "aab", "dc"):
        outcomes(m, shape([*rows]), jobs, by_input=True)
        assert table(m, jobs) == sorted(rows)
    assert sorted(worker.calls) == sorted("abcdXa")
    assert m.ask("reopen", under=jobs, batch="march")["batch"]["reopened"] == 2
    assert caplog.text == ""


def test_a_large_run_names_its_tasks_in_parts(m, jobs, worker, monkeypatch):
    monkeypatch.setattr(reruns, "IDS_PER_REQUEST", 2)
    for rows in ("abcdef", "abcXY"):
        outcomes(m, [*rows], jobs, by_input=True)
    assert table(m, jobs) == sorted("abcXY")


def test_a_run_that_has_not_ended_hides_none_of_its_rows(m, jobs, worker, caplog):
    for rows in ("abcd", "a"):
        outcomes(m, [*rows], jobs, by_input=True)
    m.ask("values_begin", under=jobs, batch="march", by_input=True, size=3)
    assert table(m, jobs) == [*"abcd"]
    assert "covers 4 tasks, although the batch's latest run had 3" in caplog.text


@pytest.mark.parametrize("by_input", [False, True])
def test_a_key_keeps_the_way_in_which_it_began(m, jobs, worker, by_input):
    outcomes(m, ["a"], jobs, by_input=by_input)
    with pytest.raises(mesh.Conflict, match="by_input"):
        outcomes(m, ["a"], jobs, by_input=not by_input)
    outcomes(m, ["a"], jobs, by_input=by_input)
    assert worker.calls == ["a"]
    assert outcomes(m, ["a"], jobs, "april", by_input=not by_input)[0].result == "a"


def test_by_input_needs_a_key_and_a_node(m, jobs, tmp_path):
    with pytest.raises(mesh.UsageError, match="needs a key"):
        m.map(["a"], under=jobs, by_input=True)
    with mesh.connect(f"sqlite:{tmp_path}/tasks.db") as file, pytest.raises(mesh.Precondition):
        outcomes(file, ["a"], None, by_input=True)


def test_an_abandoned_batch_is_named_once_with_a_command_that_works(m, jobs, node_home, caplog):
    begin(m, range(3), jobs, "my march")
    with Worker(node_home, jobs, lambda task: task.input if task.input > 9 else later()):
        outcomes(m, range(10, 20), jobs, "april")
        (warning,) = caplog.messages
        assert "'my march' in 'Jobs' has unfinished tasks: 3" in warning
        parent = re.search("mesh cancel --batch='my march' --under (.+)", warning)[1]
        assert m.cancel(parent, batch="my march")["batch"]["cancelled"] == 3
        caplog.clear()
        outcomes(m, [20], jobs, "may")
    assert "unfinished" not in caplog.text


def later():
    raise mesh.Snooze(3_600)


def test_a_batch_that_this_program_still_awaits_is_not_named(m, jobs, node_home, caplog):
    with Worker(node_home, jobs, lambda task: task.input or later()):
        awaited = m.map([0, 1], under=jobs, key="march")
        next(awaited)
        with mesh.connect(home=node_home) as other:
            outcomes(other, [2], jobs, "april")
        assert caplog.text == ""
        del awaited
        outcomes(m, [3], jobs, "may")
    assert "'march'" in caplog.text


def test_a_batch_is_named_once_the_other_process_that_awaited_it_has_ended(m, jobs):
    def others(owner):
        found = m.ask("values_begin", under=jobs, batch="april", owner=owner)
        return [other["key"] for other in found["others"]]

    begin(m, range(3), jobs)
    assert others(owner="1:1") == []
    m.ask("values_begin", under=jobs, batch="march", owner="4194000:1")
    assert others(owner="1:1") == ["march"]


def test_unfinished_tasks_whose_inputs_are_gone_are_named_and_go_on(m, jobs, node_home, caplog):
    begin(m, [0, 1, 2], jobs, by_input=True)
    with Worker(node_home, jobs, lambda task: task.input or later()):
        outcomes(m, [1, 2, 3], jobs, by_input=True)
    (left,) = m.list(under=jobs, status="pending")
    (warning,) = caplog.messages
    assert "whose inputs are gone: 1" in warning
    assert warning.endswith(f"mesh cancel {left.short}")


def test_a_map_below_an_archived_swarm_says_so(m, jobs, node_home, caplog):
    with Worker(node_home, jobs):
        outcomes(m, ["a"], jobs, by_input=True)
    m.archive(jobs)
    assert [done.stage for done in outcomes(m, ["a"], jobs, by_input=True)] == ["done"]
    assert "'Jobs' is archived" in caplog.text


@pytest.mark.parametrize("is_terminal", [False, True])
@pytest.mark.usefixtures("worker")
def test_a_terminal_is_told_how_many_results_were_stored(m, jobs, is_terminal, capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    outcomes(m, ["a", "b"], jobs)
    assert "stored" not in capsys.readouterr().err
    outcomes(m, ["a", "b", "c", "d"], jobs)
    assert capsys.readouterr().err.count("2 of 4 results were already stored") == is_terminal


def test_reopening_a_batch_runs_its_done_and_failed_tasks_afresh(m, jobs, node_home):
    def handler(task):
        version = task.step("ask", lambda: versions[-1])
        if task.input == "bad" and version == "old":
            raise mesh.Fail("no")
        return version

    versions = ["old"]
    with Worker(node_home, jobs, handler) as worker:
        outcomes(m, ["other"], jobs, "april")
        found = outcomes(m, ["good", "bad", "cancelled"], jobs)
        m.update(found[2].id, set={"status": "cancelled"})
        versions.append("new")
        assert m.reopen(jobs, batch="march")["batch"] == {"key": "march", "reopened": 2}
        again = outcomes(m, ["good", "bad", "cancelled"], jobs)
    assert [done.result for done in again[:2]] == ["new", "new"]
    assert sorted(worker.calls[4:]) == ["bad", "good"]


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        ({}, mesh.UsageError),
        ({"batch": "march", "node": "/"}, mesh.UsageError),
        ({"batch": "march", "revert": True}, mesh.UsageError),
        ({"batch": "unknown"}, mesh.NotFound),
    ],
)
def test_reopen_needs_either_an_item_or_a_known_batch(m, arguments, error):
    with pytest.raises(error):
        m.ask("reopen", **arguments)


def test_the_report_does_not_repeat_the_failures_that_it_has_grouped(m, jobs, node_home):
    def handler(_):
        raise mesh.Fail("the reply is empty")

    with Worker(node_home, jobs, handler):
        outcomes(m, range(4), jobs)
        with pytest.raises(mesh.TaskFailed):
            m.result(m.create("A single task", under=jobs))
    text = report(m.ask("report", node=jobs))
    assert text.count("the reply is empty") == 2
    assert "A single task" in text and "failed: 5" in text
