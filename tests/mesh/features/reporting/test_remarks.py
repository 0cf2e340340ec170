"""The report says what agents did, assumed and noted."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.output import query
from mesh.core.report_texts import model_outcomes
from mesh.features.reporting.finished.remarks import ASSUMED, NOTED, gist, statements
from tests.mesh.features.members import mesh_of


@pytest.mark.parametrize(
    ("text", "line", "assumed"),
    [
        ("Cached it.\nAssumed: one hour\n\nMore.", "Cached it.", ["one hour"]),
        ("Cached it. Assumed: euros.", "Cached it.", ["euros."]),
        (
            "# Gist\r\n\r\n**Cached** it.\r\n\r\n# Assumptions\r\n- a\r\n- b\r\n\r\nFiles\r\n- c",
            "Cached it.",
            ["a", "b"],
        ),
        ("Two places:\n\n- a\n\nIt works. I assumed UTC.", "Two places: - a", ["I assumed UTC."]),
        ("Done.\n```\nAssumed: quoted\n```\n- **Assumed:** none", "Done.", []),
        ("No changes.", "", []),
    ],
)
def test_a_summary_gives_a_line_and_assumptions(text, line, assumed):
    assert (gist(text), statements(text, *ASSUMED)) == (line, assumed)


def test_only_a_reservation_is_a_note():
    assert statements("It meets the criteria.", *NOTED) == []
    assert statements("Fine. It works, but is slow.", *NOTED) == ["It works, but is slow."]


@given(
    st.lists(st.sampled_from(["\n", "```", "- ", "Assumed:", "#", "x" * 200]) | st.text()).map(
        "".join
    )
)
def test_any_text_gives_a_few_short_lines(text):
    lines = [gist(text), *statements(text, *ASSUMED)]
    assert len(lines) <= 6
    assert all(len(line) <= 301 and "\n" not in line for line in lines)


def test_an_interrupted_run_is_no_failure():
    model = {"landed": 2, "not_landed": 5, "failed": 0, "pending": 0, "other": 0}
    assert model_outcomes(model) == "2 landed, 5 asked, were stopped or were given back"


async def test_the_report_and_the_overview_tell_the_same(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        do = mesh.anna.do
        await mesh.anna.new("Be fast", breakdown=True)
        task = await mesh.anna.new("Cache prices")
        await do("gate_add", name="read", review="Is it right?", on=task)
        image = {"node": task, "content": "AAAA", "media_type": "image/png"}
        await do("file_upload", name="sketch.png", **image)
        await do("claim", "coder", node=task)
        await do("file_upload", "coder", name="page.png", **image)
        await do("done", "coder", node=task, result="Prices are cached.\nAssumed: one hour")
        check = (await do("ready", "reviewer", checks=True, claim=True, runs_agent=True))["id"]
        await do("gate_verdict", "reviewer", node=check, reviewed=["read"])
        await do("done", "reviewer", node=check, result="Approved: fine.\nNote: no eviction")
        report, overview = await do("report"), await do("period_summary")
        assert report["finished_work"] == overview["finished_work"]
        text = query.report(report)
        parts = (
            "Be fast: open",
            "    Prices are cached.",
            "images: page.png\n",
            "assumed:",
            "one hour",
            "noted:",
            "no eviction",
        )
        assert sorted(parts, key=text.index) == list(parts)


async def test_an_alert_that_two_sides_raised_is_listed_once(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        for title in ("a is down", "a is down", "b is down"):
            await mesh.anna.new(title, kind="alert", set=[["remedy", "check it"]])
        causes = (await mesh.anna.do("report"))["causes"]
        assert sorted(cause["message"] for cause in causes) == ["a is down", "b is down"]
