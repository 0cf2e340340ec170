"""A batch as a table, and the inputs in an export of the tree."""

import csv
import io
import json
from random import Random

import pytest

import mesh
from cli.app import App
from cli.group import run
from mesh.features.tasks.batches import table_formats
from mesh.testing import Cluster
from tests.mesh.api.sdk.batch_runs import Worker, outcomes

pytestmark = pytest.mark.integration

PIECES = ["=1+1", "@x", "-2", ",", '"', "\n", " ", "é", "😀", "\u2028", "a", ";", "\\"]


@pytest.fixture
def command(node_home, capsys):
    def call(*words, home=node_home):
        assert run(App(), ["--home", str(home), *words]) == 0
        return capsys.readouterr()

    return call


@pytest.fixture
def table(m, jobs, node_home, command):
    def export(inputs, handler=lambda task: task.input, form="csv"):
        with Worker(node_home, jobs, handler):
            outcomes(m, inputs, jobs)
        text = command("export", jobs, "--batch", "march", "--format", form).out
        if form == "jsonl":
            return [json.loads(line) for line in text.split("\n")[:-1]]
        return list(csv.DictReader(io.StringIO(text, newline="")))

    return export


def label(task):
    task.spend(cost=0.25)
    if not task.input["text"]:
        raise mesh.Fail("the text is empty")
    return {"lines": "one\r\ntwo", "tags": ["a", "b"], "is_bad": False, "score": -1}


@pytest.mark.quick
def test_the_keys_of_dictionaries_become_columns(table):
    rows = table([{"id": 7, "text": "=cmd()"}, {"text": None, "note": {"a": 1}}], label)
    assert [list(row.items())[1:] for row in rows] == [
        list(zip(COLUMNS, cells, strict=True))
        for cells in (
            ["7", "'=cmd()", "", "done", "one\ntwo", '["a", "b"]', "false", "-1", "", "0.25"],
            ["", "", '{"a": 1}', "failed", "", "", "", "", "the text is empty", "0.25"],
        )
    ]


COLUMNS = [
    *("input.id", "input.text", "input.note", "stage"),
    *("result.lines", "result.tags", "result.is_bad", "result.score", "reason", "cost_usd"),
]


def test_other_values_have_a_column_beside_those_of_the_keys(table):
    rows = table([{"a": 0}, "text", {}, 0, [1]])
    cells = [(row["input"], row["input.a"]) for row in rows]
    assert cells == [("", "0"), ("text", ""), ("{}", ""), ("0", ""), ("[1]", "")]


@pytest.mark.parametrize("keys", [3, 4])
def test_too_many_keys_stay_in_one_column(table, monkeypatch, keys):
    monkeypatch.setattr(table_formats, "KEY_COLUMNS_MAX", 3)
    rows = table([{f"k{number}": 1} for number in range(keys)])
    assert rows[0].get("input") == ('{"k0": 1}' if keys > 3 else None)
    assert ("input.k0" in rows[0]) == (keys <= 3)


@pytest.mark.parametrize("form", ["csv", "jsonl"])
def test_any_text_comes_back_and_no_cell_is_a_formula(table, form):
    random = Random(1)
    texts = ["".join(random.choices(PIECES, k=random.randint(1, 5))) for _ in range(30)]
    for row, text in zip(table(texts, form=form), texts, strict=True):
        is_escaped = form == "csv" and text.lstrip().startswith(("=", "@", "-"))
        assert row["input"] == row["result"] == (f"'{text}" if is_escaped else text)


@pytest.mark.full
def test_the_largest_values_come_out_whole(table):
    texts = ['"' * 2_000_000, "é" * 2_000_000]
    assert [(row["input"], row["result"]) for row in table(texts, form="jsonl")] == [
        (text, text) for text in texts
    ]


def test_a_page_filters_by_stage_and_never_lies_past_the_end(m, jobs, table):
    table([{"text": "x" * 500 if number % 2 else ""} for number in range(7)], label)
    page = m.ask("batch_page", under=jobs, batch="march", stage="done", offset=99, limit=2)
    assert page["stages"] == {"failed": 4, "done": 3}
    assert (page["tasks"], page["count"], page["offset"]) == (7, 3, 2)
    assert [(len(row["input"]), row["cost_usd"]) for row in page["rows"]] == [(301, 0.25)]
    assert [it["key"] for it in m.ask("batch_list", under=jobs)] == ["march"]


def test_views_without_the_values_name_the_export_and_sql_has_long_results(jobs, table, command):
    (row,) = table(["one\ntwo"])
    assert "export --batch" in command("export", jobs, "--format", "csv").err
    assert "export --batch" in command("list", "--under", jobs, "--fields", "input,result").err
    found = command("--json", "sql", f"SELECT text FROM results WHERE node = '{row['id']}'")
    assert json.loads(found.out)["data"]["rows"] == [["one\ntwo"]]


def test_an_import_restores_the_inputs_of_an_export(m, jobs, command, tmp_path):
    inputs = ["It broke", {"rows": [1, None]}, "", 0, "😀" * 14_000, "x" * 20_000, "é" * 200_000]
    for number, value in enumerate(inputs):
        m.create(f"Review {number}", under=jobs, input=value)
    m.create("Later", under=jobs, input="y" * 20_000, set={"not_before": "in 1 day"})
    (file := tmp_path / "plan.jsonl").write_text(command("export", jobs).out)
    seen = {}
    with Cluster(["b"]) as cluster, cluster.connect("b") as other:
        for _ in range(2):
            said = command("import", "list", str(file), home=cluster.home("b"))
            assert "not updated" not in "".join(said)
        (later,) = other.list(text="Later")
        assert later.stage == "waiting"
        other.cancel(later)
        other.serve(lambda task: seen.update({task.title: task.input}), under="/", until_empty=True)
    assert seen == {f"Review {number}": value for number, value in enumerate(inputs)}


def test_a_page_counts_open_tasks_in_the_stages_that_show_gives(m, jobs):
    tasks = [m.ask("create", title=title, under=jobs, batch="march")["id"] for title in "abcd"]
    m.ask("update", node=tasks[1], set=[["not_before", "in 1 day"]])
    m.ask("claim", node=tasks[2])
    m.cancel(tasks[3])

    def stages():
        rows = m.ask("batch_page", under=jobs, batch="march")["rows"]
        found = [row["stage"] for row in rows]
        assert found == [m.ask("show", node=task)["stage"] for task in tasks]
        return found

    assert stages() == ["ready", "waiting", "running", "cancelled"]
    m.ask("pause", node=jobs)
    assert "ready" not in stages()
