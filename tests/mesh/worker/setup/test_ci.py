"""Which steps of CI are understood. A name in brackets is a public report about another reader."""

import json
import shlex
from random import Random

import pytest

from mesh.worker.setup import shell_lists
from mesh.worker.setup.omissions import Reason
from tests.mesh.worker.setup.repositories import CI, surveyed, workflow

PROJECT = {"Makefile": "test:", "web/a": ""}
VET = {"steps": [{"run": "go vet"}]}
OTHER = ".github/workflows/other.yml"
CALLED = {OTHER: json.dumps({"on": "workflow_call", "jobs": {"a": VET}})}
DIFF = "git diff --exit-code"


def jobs(**named):
    return {CI: json.dumps({"on": "pull_request", "jobs": named})}


def step(key, value):
    return workflow({"run": "go vet", key: value})


def gitlab(keys="", rest=""):
    return {".gitlab-ci.yml": f"{rest}\njob: {{script: go vet, {keys}}}"}


TAKEN = {
    "a condition that always holds": (step("if", "${{ !cancelled() }}"), "go vet"),
    "the only branch": (workflow("go vet", on={"push": {"branches": ["main"]}}), "go vet"),
    "accents, read in an ASCII locale": (gitlab(rest="# caf\udcc3\udca9"), "go vet"),
    "a called workflow": (CALLED | jobs(a={"uses": f"./{OTHER}"}), "go vet"),
    "a job's variables": (workflow("go vet", env={"GOFLAGS": "-a -b"}), "GOFLAGS='-a -b' go vet"),
    "not the address of a service": (
        workflow("go vet", env={"DB": "localhost:5432"}, services={"db": {}}),
        "go vet",
    ),
    "an action's arguments": (
        workflow({"uses": "astral-sh/ruff-action@v3", "with": {"args": "format --check"}}),
        "ruff format --check",
    ),
    "quoted advice": (workflow('echo "Run\n make test-update && make lint\n"; go vet'), "go vet"),
    "quoted arguments": (workflow("go vet 'a  && #b'"), "go vet 'a  && #b'"),
    "cd ends with its step (act 261)": (workflow("cd web", "go vet"), "go vet"),
    "wrappers": (
        {"gradlew": "push", "mvnw": "$MVNW_PASSWORD"} | workflow("./gradlew check; ./mvnw verify"),
        "./gradlew check && ./mvnw verify",
    ),
    "a comment in a script": ({"lint.sh": "a # push it"} | workflow("sh lint.sh"), "sh lint.sh"),
    "formatters and their comparisons": (
        workflow(f"make fmt && {DIFF}", "prettier --write .", DIFF),
        f"make fmt && prettier --write . && {DIFF}",
    ),
    "a global before_script (gitlab-ci-local 14)": (
        gitlab(rest="before_script: [cd web]"),
        "(cd web && go vet)",
    ),
    "an overridden default (tracepusher 39)": (
        gitlab("before_script: []", "default: {before_script: [cd web]}"),
        "go vet",
    ),
    "templates of templates (gitlab-ci-local 33, 42)": (
        gitlab(
            "extends: [.b, .c]",
            ".a: {variables: {A: 1, B: 1}, script: go build}\n.b: {extends: .a}\n"
            ".c: {variables: {B: 2}}",
        ),
        "A=1 B=2 go vet",
    ),
    "a rule for merge requests": (gitlab("rules: [{if: $A}, if: $CI_MERGE_REQUEST_ID]"), "go vet"),
}
LEFT_OUT = {
    Reason.NOT_ON_CHANGES: {
        "switched off": jobs(a=VET | {"if": False}),
        "another branch": workflow("go vet", on={"push": {"branches": ["release/**"]}}),
        "not the target": workflow("go vet", on={"pull_request": {"branches": ["*", "!main"]}}),
        "never called": CALLED,
        "manual by a template": gitlab("extends: .a", ".a: {when: manual, environment: live}"),
        "manual by anchors": gitlab("<<: [*b]", ".a: &a {when: manual}\n.b: &b {<<: *a}"),
    },
    Reason.ADVISORY: {
        "a step": step("continue-on-error", True),
        "a job": gitlab("allow_failure: true"),
    },
    Reason.CONDITION: {
        "nightly": jobs(a=VET | {"if": "github.event_name == 'schedule'"}),
        "a variable (act 720)": step("if", "${{ !env.ACT }}"),
        "behind another job": jobs(a={"if": "x"}, b={"needs": "a"}, c=VET | {"needs": ["b"]}),
        "called by a conditional job": CALLED | jobs(a={"uses": f"./{OTHER}", "if": "x"}),
        "some paths": workflow("go vet", on={"pull_request": {"paths": ["a"]}}),
        "a closed pull request": workflow("go vet", on={"pull_request": {"types": ["closed"]}}),
        "after the merge": {OTHER: "on: pull_request"}
        | workflow("go vet", on={"push": {"branches": "main"}}),
        "behind a manual job": gitlab("needs: [job: a]", "a: {script: echo, when: manual}"),
        "tags": gitlab("only: [tags]"),
        "the pipeline's rules": gitlab(rest="workflow: {rules: [if: $CI_COMMIT_TAG]}"),
        "referenced rules (gitlab-ci-local 426)": gitlab("rules: [!reference [.a, rules]]"),
        "manual with rules (gitlab-ci-local 1755)": gitlab("when: manual, rules: [if: $A]"),
    },
    Reason.UNKNOWN_KEY: {
        "of a step": step("invented", "1"),
        "of a job": workflow("go vet", container="alpine"),
        "of an action": workflow(
            {"uses": "golangci/golangci-lint-action", "with": {"only-new-issues": True}}
        ),
        "a missing template": gitlab("extends: .gone"),
        "a cycle of templates": gitlab("extends: job"),
    },
    Reason.NOT_PLAIN: {
        "half of a step": workflow("make fmt && ./compare"),
        "failures are ignored": workflow("set +e\ngo vet"),
        "a document": workflow("cat <<END\ngo vet\nEND"),
        "another shell": step("shell", "pwsh"),
        "a computed variable": step("env", {"A": "${{ matrix.a }}"}),
        "variables from an earlier step": workflow("echo A=1 >> $GITHUB_ENV", "go vet"),
        "other code": workflow({"uses": "actions/checkout", "with": {"ref": "old"}}, "go vet"),
        "a computed folder (act 1685)": step("working-directory", "${{ matrix.a }}"),
        "a referenced script (gitlab-ci-local 954)": gitlab(rest="before_script: !reference [a]"),
        "referenced variables (gitlab-ci-local 1562)": gitlab(
            "extends: .a, variables: {A: 1}", ".a: {variables: !reference [.b, variables]}"
        ),
    },
    Reason.REWRITES: {"an unknown comparison": workflow("make fmt", "git status -s | grep -v .")},
    Reason.ACTION: {"the project's own": workflow({"uses": "./.github/actions/setup-and-test"})},
    Reason.UNREAD: {
        "a long text by an anchor": {CI: f"s: &s {'x' * 10_000}\nt: [{'*s,' * 100}]"},
        "an anchor inside itself": {CI: "a: &a [*a]"},
        "a large file": {CI: "#" * 500_001},
        "a long template": gitlab(
            rest=f".a: {{script: {'x' * 10_000}}}\n"
            + "".join(f"j{number}: {{extends: .a}}\n" for number in range(100))
        ),
    },
}


@pytest.mark.parametrize("name", TAKEN)
def test_a_step_that_is_understood_is_taken_as_ci_runs_it(name):
    texts, check = TAKEN[name]
    survey = surveyed(PROJECT | texts)
    assert (" && ".join(survey.proposal.check), survey.left_out) == (f"make test && {check}", {})


@pytest.mark.parametrize(("reason", "name"), [(r, name) for r in LEFT_OUT for name in LEFT_OUT[r]])
def test_any_other_step_is_left_out_with_its_reason(reason, name):
    survey = surveyed(PROJECT | LEFT_OUT[reason][name])
    assert survey.proposal.check == ("make test",)
    assert next(iter(survey.left_out.values())).reason is reason


def test_the_services_of_all_jobs_are_named():
    assert surveyed(gitlab(rest="services: [postgres]")).ci.services == {"postgres"}


@pytest.mark.parametrize("seed", range(3))
def test_quoted_text_never_becomes_a_command(seed):
    random = Random(seed)
    pieces = [*"'\"()|;$`\\#\n a", "&&", "\\\n"]
    for _ in range(200):
        commands = [["run", "".join(random.choices(pieces, k=6))] for _ in range(3)]
        separator = random.choice(["\n", " && ", ";", " # it's\n", " &&\\\n "])
        found = shell_lists.split(separator.join(map(shlex.join, commands)))
        assert [shlex.split(command.text) for command in found] == commands
