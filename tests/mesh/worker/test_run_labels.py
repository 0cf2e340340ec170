"""What a worker says of a run that does not count, and which task it takes in a split."""

import pytest

from cli.output.query import report as report_text
from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Call, Outcome, Report
from mesh.worker import runner
from mesh.worker.execution import Toolkit
from mesh.worker.landing.manifests import only_dependencies_differ
from mesh.worker.outcome_sender import OutcomeSender
from mesh.worker.plain import PlainDriver
from mesh.worker.protocols import Assignment
from mesh.worker.shell import Shell
from tests.mesh.features.landing.proposals import nodes
from tests.mesh.worker.git.projects import Worker, clone
from tests.mesh.worker.steered import site

__all__ = ["nodes", "site"]


def worker_of(site):
    toolkit = Toolkit(PlainDriver(("true",)), site.git.workspace)
    return runner.Worker(toolkit, site.job, {}, False, Breaker(), site.git.landing)


def lines_at_the_end(site, capsys, task, report):
    assignment = Assignment(task, task["claim"]["attempt"], site.job)
    sender = OutcomeSender(site.job, assignment, report, site.git.clone, has_run=True)
    worker_of(site)._announce(sender, is_sent=sender.run(), began_s=site.job.clock.now())
    return capsys.readouterr().out.splitlines()


@pytest.mark.full
def test_a_cancelled_run_is_called_so_by_its_worker_and_the_report(site, capsys):
    task = site.job.call("claim", {"node": site.task})
    site.ana.call("cancel", {"node": site.task})
    (line,) = lines_at_the_end(site, capsys, task, Report(Outcome.LOST))
    assert line.startswith("cancelled ")
    assert f"cancelled: 1\n  {site.task[:8]}  Cache" in report_text(site.ana.call("report", {}))


@pytest.mark.full
def test_a_duplicate_has_one_line(site, capsys):
    ben = site.nodes.client(node="ben")
    site.nodes.agree()
    change = {"node": site.task, "base": "a" * 40, "commit": "b" * 40}
    report = Report(Outcome.DONE, "second", records=(Call("change_record", change),))
    with site.nodes.cut_off("ben"):
        for operation in ("claim", "done"):
            ben.call(operation, {"node": site.task})
        task = site.job.call("claim", {"node": site.task})
    (line,) = lines_at_the_end(site, capsys, task, report)
    assert line.startswith("duplicate ")


@pytest.mark.full
def test_a_task_with_a_rivals_branch_is_taken_last_but_without_a_wait(site, monkeypatch):
    other = site.ana.new("Less urgent", set=[["priority", "4"]])
    ben = site.nodes.client("two", node="ben")
    worker = worker_of(site)
    with site.nodes.cut_off("ben"):
        monkeypatch.setattr("mesh.features.budgets.budget_shares.silence_s_max", lambda *_: 0)
        Worker.of(ben, clone(site.origin, "two"), Shell(), branch="main").do(site.task, "touch a")
        taken = []
        for _ in range(2):
            assert worker._wanted_next() == {}
            taken.append(worker._next_claim(site.job)["task"]["id"])
            site.job.call("done", {"node": taken[-1]})
    assert taken == [other, site.task]


def test_a_packages_metadata_is_no_part_of_its_check():
    old = '[project]\nname = "a"\n'
    urls = f'{old}description = "A"\n[project.urls]\nHome = "https://a.test"\n'
    assert only_dependencies_differ("pyproject.toml", old, urls)
    assert not only_dependencies_differ("pyproject.toml", old, f"{old}[tool.a]\nurls = 1\n")
    assert not only_dependencies_differ("package.json", "{}", '{"scripts": {"readme": "true"}}')
