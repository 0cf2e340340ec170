"""What a proposal takes from CI, scripts and further parts, and what it names as left out."""

import json
import subprocess
from random import Random

import pytest

from mesh.worker.git.clones.parts import patterns_of_tests, sources
from mesh.worker.project.file import InvalidFile, parse, render
from mesh.worker.setup import diagnosis, draft, dropped, omissions
from mesh.worker.setup.omissions import Reason
from mesh.worker.shell import ShellResult
from tests.mesh.worker.setup.repositories import CI, PYTEST, files, package, surveyed, workflow

CTEST = "ctest --test-dir build --output-on-failure --no-tests=error"
GO = {"go.mod": ""}


WEB = {"web/package.json": package(scripts={"lint": "eslint"})["package.json"]}
TAKEN = [
    ({"Makefile": "test:\nlint:", **workflow("make lint\nmake test")}, "make test && make lint"),
    ({**GO, **WEB}, "go test ./... && (cd web && npm test) && (cd web && npm run lint)"),
    ({**GO, "api/v2/go.mod": ""}, "go test ./... && (cd api/v2 && go test ./...)"),
    ({**GO, **workflow("go test -race \\\n ./... # all")}, "go test ./... && go test -race ./..."),
    ({**GO, **workflow("go test ./a")}, "go test ./... && go test ./a"),
    (
        {**GO, "a/b.go": "", **workflow("(cd a && go vet)\ngo build")},
        "go test ./... && (cd a && go vet) && go build",
    ),
    (package("npm run prepare && jest") | workflow("npm run prepare"), "npm test"),
    (package("npm run lint && jest", {"lint": "eslint"}), "npm test"),
    (
        {**PYTEST, "pyproject.toml": "[tool.uv]", **workflow("uv run pytest", "mypy .")},
        "uv run --no-sync --with pytest python -m pytest && uv run --no-sync mypy .",
    ),
    (
        {**GO, ".gitlab-ci.yml": "\ufeff.a: &a\r\n  - go vet\r\nb:\r\n  script:\r\n  - *a\r\n"},
        "go test ./... && go vet",
    ),
    (
        {"CMakeLists.txt": "project(a C)\nenable_testing()", "Makefile": "all:"},
        f"cmake -S . -B build && cmake --build build && {CTEST}",
    ),
]
LEFT_OUT = [
    (workflow({"run": "go vet", "env": {"A": "${{ secrets.A }}"}}), "go vet"),
    (workflow("go vet", env={"A": "${{ secrets.A }}"}), "go vet"),
    (workflow("go vet", environment="production"), "go vet"),
    (workflow("go vet ${{ matrix.flags }}"), "go vet"),
    (workflow("go vet || true"), "go vet"),
    (workflow("if true; then\ngo vet\nfi"), "go vet"),
    (workflow("cd ../other\ngo vet"), "go vet"),
    (workflow("go vet", on={"push": {"tags": ["v*"]}}), "ci.yml"),
    (workflow("./mvnw verify deploy"), "deploy"),
    (workflow("ruff check --fix"), "ruff"),
    (workflow({"uses": "some/lint@v1"}), "some/lint"),
    ({**workflow("make verify"), "Makefile": "verify: b\nb:\n\ttwine upload"}, "make verify"),
    (package(None, {"lint": "eslint", "postlint": "npm publish"}), "npm run lint"),
    ({**workflow("sh ci/test.sh"), "ci/test.sh": "curl -u $API_TOKEN a"}, "ci/test.sh"),
    ({CI: "a: [", "Jenkinsfile": ""}, "Jenkinsfile"),
    (
        {CI: "a0: &a0 1\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))},
        "ci",
    ),
    (workflow("go test ./...", env={"SKIP_DB": 1}), "SKIP_DB"),
    ({"shop/Gemfile": ""}, "shop/ (Ruby)"),
    ({"examples/a/go.mod": ""}, "examples/"),
]


@pytest.mark.parametrize(("texts", "check"), TAKEN)
def test_plain_steps_and_further_parts_are_taken(texts, check):
    survey = surveyed(texts)
    assert (" && ".join(survey.proposal.check), survey.has_gap) == (check, False)


@pytest.mark.parametrize(("texts", "name"), LEFT_OUT)
def test_anything_else_is_named_and_not_taken(texts, name):
    survey = surveyed({**GO, **texts})
    assert survey.proposal.check == ("go test ./...",)
    assert name in "\n".join((*survey.notes(), *survey.left_out))


def test_the_entry_point_is_preferred_to_a_guess_until_it_is_dropped():
    survey = surveyed({**GO, **package(), "Makefile": "test:\n\t$(GO) test -race ./..."})
    assert survey.proposal.check == ("npm test", "make test")
    survey.drop(survey.added[0], Reason.FAILS)
    assert survey.proposal.check == ("npm test", "go test ./...")
    assert omissions.as_data(survey.left_out) == {"`make test`": "fails here"}


@pytest.mark.parametrize(
    ("texts", "check"),
    [
        (
            package("jest", {"test:e2e": "jest --config e2e.js"}) | workflow("npm run test:e2e"),
            ("npm test", "npm run test:e2e"),
        ),
        (GO | {"Makefile": "test:\n\tbats ."}, ("go test ./...", "make test")),
        (
            GO | {"Makefile": "test:\n\tgo test ./a"} | workflow("go test ./...", "make test"),
            ("go test ./...", "make test"),
        ),
        (
            package() | workflow("npm test", {"run": "npm test", "env": {"SUITE": "e2e"}}),
            ("npm test", "SUITE=e2e npm test"),
        ),
    ],
)
def test_no_suite_replaces_another(texts, check):
    assert surveyed(texts).proposal.check == check


@pytest.mark.parametrize(
    "texts", [workflow("make test"), {"Jenkinsfile": ""}, package("react-scripts test")]
)
def test_a_proposal_runs_as_in_ci(texts):
    assert surveyed(GO | texts).variables == ("CI=true",)


def test_a_linter_that_ci_does_not_run_is_only_named():
    survey = surveyed(package(scripts={"lint": "eslint"}) | workflow("npm test"))
    assert (survey.proposal.check, list(survey.left_out)) == (("npm test",), ["`npm run lint`"])


def test_five_omissions_are_shown_and_a_suite_comes_first():
    noise = [{"uses": f"some/bot{number}@v1"} for number in range(277)]
    left_out = surveyed(GO | workflow(*noise, "go test -tags $TAGS ./...")).left_out
    _, *shown, rest = omissions.listing(left_out)
    assert (len(left_out), len(shown), "go test" in shown[0], "273" in rest) == (278, 5, True, True)


@pytest.mark.parametrize(
    ("own", "code"),
    [("true", 0), ("cd /", 0), ("true # why", 0), ("true\n", 0), ("exit 0", 0), ("false", 1)],
)
def test_a_restored_step_runs_after_whatever_a_person_has_written(own, code, tmp_path):
    (tmp_path / "lint").write_text("touch ran")
    additions = surveyed(workflow("sh lint")).added
    values = dropped.restored({"check": own}, additions)
    assert subprocess.call(["sh", "-c", values["check"]], cwd=tmp_path) == code
    assert (tmp_path / "ran").exists() == (code == 0)
    assert dropped.missing_from(values, additions) == []


def test_a_pattern_of_tests_that_matches_nothing_is_named():
    entries = ["**/*.{test,spec}.sh", "*.test.sh", "src, tset/**"]
    [typo] = diagnosis.idle_patterns(entries, files({"src/a.test.sh": ""}))
    assert "tset/**" in typo


@pytest.mark.parametrize(
    ("texts", "output", "count"),
    [
        ({}, "sh: cannot open ../lib/lib.sh", 1),
        ({"web/package.json": '"lib": "file:../../lib"'}, "Cannot find module", 1),
        ({"web/package.json": '"lib": "file:../lib"'}, "no ../other", 0),
    ],
)
def test_a_repository_beside_the_clone_is_named(texts, output, count, tmp_path):
    for name in ("shop", "lib"):
        (tmp_path / name).mkdir()
    run = ShellResult(command="make", code=1, output=output)
    remedies = diagnosis.neighbours(files(texts), tmp_path / "shop", run)
    assert [str(tmp_path / "lib") in remedy for remedy in remedies] == [True] * count


def test_a_draft_keeps_ci_and_can_keep_no_files():
    values, refused, _ = draft.read('check = "a"\nkeep = ["build", "db"]\n[env]\nA = 1')
    assert draft.keeping_ci(values, {"env": ("CI=true",)}) == {
        "check": "a",
        "env": ("CI=true", "A=1"),
    }
    assert (draft.keeping_ci(values, {}), refused) == (values, ["keep"])


def test_versions_follow_the_matrix():
    text = """
    on: [push]
    jobs:
      a:
        strategy: {matrix: {python: [3.10], go: [22], include: [{python: 3.13}]}}
        steps:
          - uses: actions/setup-python@v5
            with: {python-version: "${{ matrix.python }}", go-version: "1.${{ matrix.go }}.x"}
    """
    assert surveyed({CI: text}).ci.versions == {"python": {"3.10", "3.13"}, "go": {"1.22"}}


def test_test_files_are_told_from_sources():
    names = "go.mod a.go a_test.go b/testdata/x tests/test_a.py scripts/test web/package.json"
    tree = files(dict.fromkeys(f"{names} web/a.ts web/a.spec.ts web/a.snap web/a.d.ts".split(), ""))
    patterns = ("tests/**", "b/testdata/**", "*_test.go", "*.spec.*", "*.snap")
    assert (patterns_of_tests(tree), sorted(sources(tree))) == (patterns, [["a.go"], ["web/a.ts"]])


@pytest.mark.parametrize("seed", range(3))
def test_any_workflow_gives_valid_commands(seed):
    random, commands = Random(seed), ["true"]
    words = [*"'\"()|;$`\\#\n\x1b\u202e", "&&", "cd", "a", "A=", "uv run -", *["go vet"] * 9]
    keys = ["run", "uses", "with", "env", "steps", "go-version", "services", "working-directory"]
    keys += ["if", "needs", "extends", "rules", "script", "variables", "<<", "shell", "when"]

    def value(depth):
        if depth == 0 or random.random() < 0.3:
            return random.choice(["", " "]).join(random.choices(words, k=random.randrange(5)))
        inner = {random.choice(keys): value(depth - 1) for _ in range(3)}
        return random.choice([inner, [*inner.values()]])

    for _ in range(60):
        text = workflow(
            value(0), f"go vet {value(0)}", value(2), strategy=value(2), services=value(1)
        )[CI]
        other = {".gitlab-ci.yml": json.dumps(value(3)), ".gitea/workflows/a.yml": text[:-9]}
        check = " && ".join(surveyed({**GO, **other, CI: text}).proposal.check)
        commands.append(parse(render({"check": check}))["check"])
    assert len(set(commands)) > 3
    subprocess.run(["sh", "-nc", "\n".join(commands)], check=True)


def test_a_draft_gains_no_allowance():
    text = 'check = "a"\ncopy = [".env"]\n[env]\nA = 1\n[sandbox]\nhosts = ["a.example"]'
    answer = f'```toml\ncheck = "old"\n```\nBetter:\r\n```toml\r\n{text}\r\n```\r\nNo e2e.'
    values = {"check": "a", "env": ("A=1",)}
    assert draft.read(answer) == (values, ["copy", "sandbox.hosts"], "No e2e.")
    for wrong in ("I cannot.", 'setup = "a"', 'check = "a"\nsandbox = false'):
        with pytest.raises(InvalidFile):
            draft.read(wrong)


@pytest.mark.parametrize(
    "output",
    [
        'connection to server at "localhost" (127.0.0.1), port 5432 failed: Connection refused',
        'connection to server on socket "/var/run/postgresql/.s.PGSQL.5432" failed',
        "Error: connect ECONNREFUSED ::1:5432",
        "dial tcp [::1]:5432: connect: connection refused",
    ],
)
def test_a_hidden_port_is_named(output):
    assert "localhost:5432" in diagnosis.hidden_port(output)


def test_the_shared_memory_that_a_mac_refuses_is_named():
    output = "FATAL:  could not create shared memory segment: Operation not permitted"
    assert any(diagnosis.shared_memory(output))
    assert not any(diagnosis.shared_memory("bind: Operation not permitted"))
