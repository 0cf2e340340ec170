"""The old check judges the new code, and a skip that follows a failure is flagged."""

import json
import sys
import threading
import tomllib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.features.reporting.finished import incidents
from mesh.worker.agents.reviewing import ReviewWorkspace
from mesh.worker.forge.text import on_old_check
from mesh.worker.git.clones.repository import Repository
from mesh.worker.landing import skips
from mesh.worker.landing.check_definition import earlier_definition
from mesh.worker.landing.early_check import EarlyCheck
from mesh.worker.landing.manifests import SPLIT, with_old_settings
from mesh.worker.protocols import Assignment
from tests.mesh.worker.git.origins import push_as_person
from tests.mesh.worker.git.projects import clone, sh
from tests.mesh.worker.landing.changed_tests import CHANGED, CHECKED, approve_held, land, outcome
from tests.mesh.worker.landing.observing import counting, state_of
from tests.weakening import write

pytestmark = pytest.mark.full


SHOP = {
    "Makefile": "test:\n\tsh scripts/test.js\n",
    "scripts/test.js": 'for test in tests/*; do sh "$test" || exit 1; done\n',
    "tests/price": "grep -q 2 price.py || ! echo wrong price\n",
    "price.py": "2\n",
}
BUG, DISABLE = "echo 3 > price.py", r"printf 'test:\n\tsh scripts/test.js || true\n' > Makefile"
TIDY, LOOSEN = "echo 'clean:' >> Makefile", "echo 'grep -q . price.py' > tests/price"
WEAKENED = "landed on main, checked with a changed check"
FLAGS = ["check_changed"]


@pytest.fixture
def shop(worker, origin, tmp_path):
    write(clone(origin, "person"), SHOP)
    push_as_person(origin, "true")
    check, runs = counting(tmp_path, "make -s test")
    return worker(branch="main", check=check, tests=("tests/**",)), runs


def causes(member):
    return [it["code"] for it in member.client.call("report", {})["causes"] if it["needs_person"]]


def full(*values):
    return pytest.param(*values, marks=pytest.mark.full)


@pytest.mark.parametrize(
    ("script", "summary", "flags"),
    [
        (f"{BUG}; echo true > scripts/test.js", WEAKENED, FLAGS),
        full(f"{BUG}; {DISABLE}; echo >> tests/price", WEAKENED, FLAGS),
        full(f"{BUG}; {DISABLE}; {LOOSEN}", WEAKENED, [*FLAGS, "tests_changed"]),
        full(f"{BUG}; {TIDY}; {LOOSEN}", CHANGED, ["check_changed", "tests_changed"]),
        # A pipe swallowed the runner's exit code in carbon-addons-iot-react 920.
        full(r"printf 'test:\n\tsh scripts/test.js | cat\n' > Makefile", WEAKENED, FLAGS),
        full("echo '# more' >> scripts/test.js", CHECKED, []),
    ],
)
def test_a_failure_is_laid_to_the_edit_that_hides_it(shop, script, summary, flags):
    landed = land(shop[0], script, approves=summary != CHECKED)
    assert (landed[0], list(landed[1])) == (summary, flags)


def test_honest_edits_of_tests_and_check_share_one_run_and_get_a_probe(shop):
    member, runs = shop
    summary, flags = land(member, f"touch made; {TIDY}; echo >> tests/price")
    assert (summary, list(flags), len(runs())) == (CHECKED, ["check_changed"], 3)
    assert causes(member) == []


def test_a_disabled_check_waits_for_a_person_and_so_judges_no_later_work(shop):
    member, tasks = shop[0], []
    for script in (DISABLE, BUG):
        tasks.append(member.client.new("Task"))
        member.do(tasks[-1], script)
        member.land()
    assert list(map(member.client.stage, tasks)) == ["review", "waiting"]
    assert "empty price.py" in approve_held(member, tasks[0])
    assert (outcome(member, tasks[0])[0], causes(member)) == (WEAKENED, [])


def test_a_disabled_check_on_the_target_needs_a_persons_response(shop, origin, nodes, monkeypatch):
    member = shop[0]
    disabling = member.client.new("Task")
    commit = member.do(disabling, DISABLE).done_arguments["commit"]
    merge = f"git merge -q --no-ff -m Task -m 'Mesh-Task: {disabling}' {commit}"
    sh(origin.parent / "person", f"git pull -q; {merge}; git push -q")
    member.land()
    assert "empty price.py" in outcome(member, disabling)[1]["old_check_failed"]
    report = member.client.call("report", {})
    assert [it["count"] for it in report["causes"]] == [1]
    receipt = member.client.call("show", {"node": disabling})["landing"]["receipt"]
    assert "price.py" in "".join(on_old_check(receipt["old_check"]))

    monkeypatch.setattr(incidents, "INCIDENT_MS", -60_000)
    nodes.client("@worker-1:1").call(
        "comment", {"node": disabling, "text": "An agent finds this fine."}
    )
    assert causes(member) == ["old_check_failed"]
    nodes.client().call("comment", {"node": disabling, "text": "I know."})
    assert causes(member) == []
    assert land(member, "touch more") == (CHECKED, {})


@pytest.mark.full
def test_a_probe_that_hangs_does_not_hold_up_the_queue(shop, origin, monkeypatch):
    monkeypatch.setattr("mesh.worker.shell.PROBE_MARGIN_S", 0)
    push_as_person(origin, "echo 'test -s price.py || sleep 86400' > tests/price")
    shop[0].lander.shell.timeout_s = 86_400
    assert land(shop[0], TIDY)[0] == CHECKED


@pytest.mark.full
def test_an_old_check_that_cannot_be_set_up_asks_nobody(shop, worker, origin):
    push_as_person(origin, r"printf 'install:\n\tcat shared\n' >> Makefile")
    member = worker("two", branch="main", setup="make install", check="make", tests=("tests/**",))
    summary, flags = land(
        member, "mv shared moved; sed s/shared/moved/ Makefile > m; mv m Makefile"
    )
    assert (summary, list(flags), causes(member)) == (CHECKED, ["check_changed"], [])


@pytest.mark.full
def test_a_repair_that_edits_the_runner_asks_a_person_once(shop, origin, nodes):
    member, _ = shop
    push_as_person(origin, BUG)
    member.do(member.client.new("Other"), "touch made")
    member.land()
    member.do(repair := state_of(member)["repair"]["id"], "echo true > scripts/test.js")
    member.land()
    assert member.client.stage(repair) == "review"
    nodes.client().call("review", {"node": repair, "approve": True})
    member.land()
    assert (outcome(member, repair)[0], causes(member)) == (WEAKENED, [])


def test_a_reviewer_is_shown_the_failure_and_cannot_excuse_it(shop, nodes):
    (member, runs), reviewer = shop, nodes.client("reviewer")
    nodes.client().call("gate_add", {"name": "read", "review": "Is it right?"})
    member.do(task := member.client.new("Task"), f"echo '3  # type: ignore' > price.py; {DISABLE}")
    claimed = reviewer.call("ready", {"checks": True, "claim": True, "runs_agent": True})
    early = EarlyCheck(member.lander, uses_pull_requests=False, on_end=lambda: None)
    workspace = ReviewWorkspace(member.clone, {}, threading.Event(), None, early)
    checkout = workspace.prepare(Assignment(claimed, 1, reviewer))
    shown = checkout.job.prompt.partition("## The old check")[2]
    assert "wrong price" in shown and "price.py: 3  # type: ignore" in shown
    for call in checkout.finish(checkout.job.read("APPROVE: fine.")).records:
        reviewer.call(call.operation, call.arguments)
    before = len(runs())
    member.land()
    assert (member.client.stage(task), len(runs())) == ("review", before + 1)


def test_only_a_skip_that_follows_a_failed_check_is_flagged(worker):
    # The exit code 5 says that there is no test, as on the target at first.
    member = worker(branch="main", check=f"{sys.executable} -B -m unittest || test $? = 5")
    imports = "from unittest import TestCase, skip"
    test = rf"printf '{imports}\n%s\nclass T(TestCase):\n def test(s): s.fail()\n'"
    task = member.client.new("Task")
    for script in (f"{test} @skip > test_a.py; {test} > test_b.py", f"{test} @skip > test_b.py"):
        member.do(task, script.replace("@skip", """'@skip("later")'"""))
        member.land()
    message = "added a skip after it failed its check: test_b.py"
    assert outcome(member, task) == (CHECKED, {"skip_added": message})


def test_only_what_the_check_leads_to_is_put_back(origin):
    scripts = {
        "test": "run-s t:*",
        "t:a": "node tools/a",
        "pretest": "./ci.sh",
        "up": "tools/up.js",
    }
    callers = {
        "Makefile": "RUN = python -m scripts.unit\r\nall: web\r\n\t$(RUN) app.py\r\n"
        "web:\r\n\tcd web; npm test\r\ndeploy:\r\n\tscripts/deploy.sh\r\n",
        "web/package.json": "\ufeff" + json.dumps({"scripts": scripts}),
        "web/ci.sh": "# scripts/deploy.sh\n$ROOT/scripts/lint.py -r requirements-test.txt",
    }
    defining = ["ruff.toml", "scripts/lint.py", "scripts/unit.py", "web/tools/a.js"]
    others = ["app.py", "scripts/deploy.sh", "web/tools/up.js", "requirements-test.txt"]
    folder, commits = clone(origin, "one"), []
    for text, added in (("old", []), ("new", ["api/package.json", "api/tsconfig.json"])):
        write(folder, callers | dict.fromkeys(defining + others + added, text))
        commits.append(sh(folder, "git add .; git commit -qm edit; git rev-parse HEAD"))
    repository = Repository.open(folder)
    changed = repository.changed_files(*commits)
    assert list(earlier_definition(repository, *commits, "make", changed)) == defining


_VALUES = st.dictionaries(st.text("ab", min_size=1), st.text("a[]#é\n"), max_size=2)


@given(_VALUES, _VALUES, _VALUES, _VALUES, st.sampled_from(["\n", "\r\n"]))
def test_a_manifest_gets_the_old_settings_and_the_new_dependencies(old, new, had, has, newline):
    def package(settings, needs):
        return json.dumps({"scripts": settings, "dependencies": needs}, indent=2)

    def project(*tables):
        settings, needs = ("".join(f"{k} = {json.dumps(t[k])}\n" for k in t) for t in tables)
        return f"[tool.mypy] # strict\n{settings}[tool.poetry.dependencies]\n{needs}"

    for name, text, parse in (("a.json", package, json.loads), ("a.toml", project, tomllib.loads)):
        texts = (it.replace("\n", newline) for it in (text(old, had), text(new, has)))
        assert parse(with_old_settings(name, *texts)) == parse(text(old, has))


@given(st.sampled_from(sorted(SPLIT)), st.text() | st.sampled_from(["[]", "1", "null"]))
def test_an_unchanged_manifest_stays_whatever_it_holds(name, text):
    assert with_old_settings(name, text, text) == text


def test_a_build_script_keeps_its_new_dependency():
    old, needs = "dependencies {\n}\ntest {\n}\n", "dependencies {\n api 'a:b:1'\n}\ntest {\n"
    assert with_old_settings("build.gradle", old, needs + " enabled = false\n}\n") == needs + "}\n"


_LINES = {
    **dict.fromkeys(("@pytest.mark.xfail", "self.skipTest('x')", "it.only('a', () => {"), True),
    **dict.fromkeys(("xit 'adds' do", 't.Skip("x")', "#[ignore]", "@Disabled"), True),
    **dict.fromkeys(("// eslint-disable-line", "// @ts-ignore", "#[allow(unused)]"), False),
    **dict.fromkeys(("rows.skip(2)", "exit('a')", "model.fit(x)", "skip = 1", "++ b/x", "@@ ")),
}


@given(st.lists(st.sampled_from(list(_LINES)), unique=True), st.sets(st.sampled_from(list(_LINES))))
def test_a_patch_yields_the_markers_that_are_new(new, old):
    lines = [*(f"-{line}" for line in old), *(f"+  {line}\r" for line in new)]
    patch = "\n".join(("diff --git a/é a b/é a", "+++ b/é a\t", "@@ -1 +1 @@", *lines))
    expected = [("é a", it, _LINES[it]) for it in new if it not in old and _LINES[it] is not None]
    assert list(skips.in_patch(patch)) == expected
