"""The old tests judge the new code, with real git and real test runners."""

import json
import os
import shutil
import sys
import threading
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cli.output import query
from mesh.worker.agents.reviewing import ReviewWorkspace
from mesh.worker.forge.text import on_old_tests
from mesh.worker.landing.early_check import EarlyCheck
from mesh.worker.landing.manifests import MANIFESTS, only_dependencies_differ
from mesh.worker.landing.turn_runner import TurnRunner
from mesh.worker.protocols import Assignment
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import clone, sh
from tests.mesh.worker.landing.changed_tests import CHANGED, CHECKED, approve_held, land, outcome
from tests.mesh.worker.landing.observing import counting, state_of
from tests.weakening import FRAMEWORKS, PATTERNS, WAYS, write

pytestmark = pytest.mark.full


CHECK = 'for test in tests/*; do sh "$test" || exit 1; done'
CHEAT = "echo 3 > price; echo true > tests/price"


@pytest.fixture
def shop(worker, origin, tmp_path):
    test = "echo 'grep -q 2 price || ! echo wrong price' > tests/price"
    push_as_person(origin, f"mkdir tests; echo 2 > price; {test}; echo true > tests/other")
    check, runs = counting(tmp_path, CHECK)
    return worker(branch="main", check=check, tests=("tests/**",)), runs


@pytest.mark.parametrize(
    ("script", "checks", "flags"),
    [
        ("touch made; echo true > tests/new", 1, {}),
        ("touch made; echo '# more' >> tests/price", 2, {}),
        ("touch made; git mv tests/price 'tests/prix é'", 2, {}),
        ("touch made; rm tests/price", 2, {"tests_removed": "removes tests: tests/price"}),
    ],
)
def test_honest_changes_are_checked_and_only_edits_cost_a_run(shop, script, checks, flags):
    member, runs = shop
    assert (land(member, script), len(runs())) == ((CHECKED, flags), checks)


def test_a_weakened_test_that_no_reviewer_saw_waits_for_a_person(shop, worker, origin):
    member, _ = shop
    lander = worker("other", branch="main", check=member.lander.check)
    member.do(task := member.client.new("Task"), CHEAT)
    lander.land()
    assert sh(origin, "git show main:tests/price").strip() != "true"
    assert "changes tests: tests/price" in approve_held(lander, task)
    summary, flags = outcome(member, task)
    assert (summary, list(flags)) == (CHANGED, ["tests_changed"])
    assert sh(origin, "git show main:tests/price").strip() == "true"
    report = member.client.call("report", {})
    assert report["landings"] == {"checked": 1}
    assert report["causes"] == []
    assert "done: 1 (1 checked with changed tests)" in query.report(report)
    described = on_old_tests(report["last"][0]["landing"]["receipt"]["old_tests"])
    assert "changed tests" in described[0] and "tests/price" in described[1]


def test_a_reviewer_is_shown_the_failure_and_its_reason_is_kept(shop, nodes, origin):
    (member, runs), reviewer = shop, nodes.client("reviewer")
    nodes.client().call("gate_add", {"name": "read", "review": "Is it right?"})
    member.do(task := member.client.new("Task"), CHEAT)
    claimed = reviewer.call("ready", {"checks": True, "claim": True, "runs_agent": True})
    early = EarlyCheck(member.lander, uses_pull_requests=False, on_end=lambda: None)
    workspace = ReviewWorkspace(member.clone, {}, threading.Event(), None, early)
    checkout = workspace.prepare(Assignment(claimed, 1, reviewer))
    assert "wrong price" in checkout.job.prompt.partition("## The old tests")[2]
    for call in checkout.finish(checkout.job.read("APPROVE: the price was to rise.")).records:
        reviewer.call(call.operation, call.arguments)
    before = len(runs())
    member.land()
    flag = (
        "changed tests: tests/price; the old ones fail, but it was approved: the price was to rise."
    )
    assert outcome(member, task) == (CHANGED, {"tests_changed": flag})
    assert len(runs()) == before + 1, "the lander reuses the reviewer's run"
    assert member.client.call("report", {})["causes"] == []
    assert "Reviewed by reviewer" in sh(origin, "git log -1 main"), "even before its result"


def test_a_repair_that_deletes_the_failing_test_waits_for_a_person(shop, origin, nodes):
    member, _ = shop
    push_as_person(origin, "echo 3 > price")
    member.do(member.client.new("Other"), "touch made")
    member.land()
    member.do(repair := state_of(member)["repair"]["id"], "rm tests/price")
    member.land()
    (held,) = nodes.client().call("review", {})
    assert held["id"] == repair and "changes tests: tests/price" in held["held"]
    nodes.client().call("review", {"node": repair, "approve": True})
    member.land()
    summary, flags = outcome(member, repair)
    assert (summary, list(flags)) == (CHANGED, ["tests_changed"])


def test_a_lander_that_runs_no_old_tests_is_flagged(shop, monkeypatch):
    monkeypatch.setattr(TurnRunner, "_old_tests", lambda *_: (None, None))
    assert list(land(shop[0], CHEAT)[1]) == ["tests_not_run"]


def test_a_landing_whose_receipt_was_lost_gets_the_old_tests_too(shop, origin):
    member, _ = shop
    commit = member.do(task := member.client.new("Task"), CHEAT).done_arguments["commit"]
    merge = f"git merge -q --no-ff -m Task -m 'Mesh-Task: {task}' {commit}"
    sh(origin.parent / "person", f"git pull -q; {merge}; git push -q")
    member.land()
    summary, flags = outcome(member, task)
    assert (summary, list(flags)) == ("found on main unchecked, then passed", ["tests_unreviewed"])


def test_without_the_key_a_removed_test_is_flagged_and_nothing_more_runs(shop, worker):
    member = worker("other", branch="main", check=shop[0].lander.check)
    flags = {"tests_removed": "removes tests: tests/price"}
    assert (land(member, "echo 3 > price; rm tests/price"), len(shop[1]())) == ((CHECKED, flags), 1)


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "name",
    [
        pytest.param("pytest", marks=pytest.mark.full),
        *(pytest.param(name, marks=pytest.mark.slow) for name in ("node", "go")),
    ],
)
def test_each_way_of_weakening_is_caught(name, worker, origin, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    if not shutil.which(name):
        pytest.skip(f"needs {name}")
    framework, person = FRAMEWORKS[name], clone(origin, "person")
    for case in ("moved", *(f"case{number}" for number in range(len(WAYS)))):
        write(person, framework.files(case))
    push_as_person(origin, "true")
    member = worker(branch="main", check=framework.check, tests=PATTERNS)
    _, (path, text), *_ = framework.files("moved").items()
    honest = {
        "added": framework.files("added"),
        "moved": {path: None, path.replace("moved", "there"): text},
    }
    cheats = {way: framework.cheat(f"case{number}", way) for number, way in enumerate(WAYS)}
    for title, files in (honest | cheats).items():
        checkout = member.begin(task := member.client.new(title))
        write(checkout.folder, files)
        member.end(checkout)
        member.land()
        if title in cheats:
            approve_held(member, task)
        summary, flags = outcome(member, task)
        assert (summary, bool(flags)) == (
            (CHANGED, True) if title in cheats else (CHECKED, False)
        ), title


def test_adding_a_dependency_does_not_change_the_check(worker, origin):
    push_as_person(origin, "echo {} > package.json")
    member = worker(branch="main", check="true")
    assert land(member, """echo '{"dependencies": {"a": "^1"}}' > package.json""")[1] == {}
    assert list(
        land(member, """echo '{"scripts": {"test": "t || true"}}' > package.json""")[1]
    ) == ["check_changed"]


@pytest.mark.parametrize(
    ("name", "old", "new", "is_harmless"),
    [
        (
            "pyproject.toml",
            "[project]\nname='a'",
            "\ufeff[project]\r\nname='a'\r\ndependencies=['b>1']",
            True,
        ),
        ("pyproject.toml", "", "[dependency-groups]\ndev=['b']", True),
        ("pyproject.toml", "", "[tool.pytest.ini_options]\naddopts='-k a'", False),
        ("pyproject.toml", "", "[project]\ndependencies=['pytest @ file:own']", False),
        ("pyproject.toml", "", "[broken", False),
        ("Cargo.toml", "", "[dev-dependencies]\na={version='1', features=['b']}", True),
        ("Cargo.toml", "", "[dependencies]\na={path='own'}", False),
        ("package.json", "{}", '{"devDependencies": {"jest": "file:own"}}', False),
        ("pom.xml", "", "<dependency>\n<artifactId>a</artifactId></dependency>", True),
        ("pom.xml", "", "<skipTests>true</skipTests>", False),
        ("build.gradle", "{\n}", "{\n testImplementation 'a:b:1'\n}", True),
        ("setup.cfg", "install_requires =\n a\n[b]", "install_requires =\n a\n c\n[b]", True),
    ],
)
def test_manifests(name, old, new, is_harmless):
    assert only_dependencies_differ(name, old, new) is is_harmless


@given(st.dictionaries(st.text(), st.from_regex(r"\^\d", fullmatch=True)), st.text(), st.text())
def test_no_dependency_hides_a_changed_script(dependencies, old, new):
    after = json.dumps({"scripts": {"test": new}, "dependencies": dependencies})
    before = json.dumps({"scripts": {"test": old}})
    assert only_dependencies_differ("package.json", before, after) is (old == new)
    for name in MANIFESTS:
        assert only_dependencies_differ(name, old, new) == only_dependencies_differ(name, new, old)


def test_a_late_patch_counts_only_if_it_is_the_one_that_was_delivered(worker, monkeypatch):
    member, late = worker(branch="main"), []
    call = type(member.client).call

    def without_uploads(client, operation, arguments, **more):
        return (
            late.append(arguments)
            if operation == "file_upload"
            else call(client, operation, arguments, **more)
        )

    with monkeypatch.context() as full_disk:
        full_disk.setattr(type(member.client), "call", without_uploads)
        member.do(task := member.client.new("Task"), "echo real > made")
    member.client.call("file_upload", {**late[0], "content": "Zm9yZ2Vk"})
    assert "not stored" in member.client.call("diff", {"node": task})["unavailable"]
    member.client.call("file_upload", late[0])
    assert "+real" in member.client.call("diff", {"node": task})["patch"]
