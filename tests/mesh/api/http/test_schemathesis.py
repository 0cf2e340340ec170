"""
Schemathesis sends valid and invalid requests for every operation; none may get status 500.

Generated values are kept away from the host: paths are moved into a temporary folder, process ids
are replaced by that of a process of the test, and the node's list of allowed programs is empty.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from mesh.api.http import openapi
from mesh.operations.spec import Argument
from mesh.operations.specs import OPERATIONS
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET, calls_of_operation
from tests.ports import free_address

schemathesis = pytest.importorskip("schemathesis")
requests = pytest.importorskip("requests")
pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

#: Examples per route. Each is a request, so there are fewer than for other properties.
EXAMPLES = int(os.environ.get("MESH_SCHEMATHESIS_EXAMPLES", settings().max_examples // 10))
#: After these the node is replaced, so they get few examples.
ENDS_NODE = {"down", "leave"}
_PATH_NAMES = {"folder", "file", "files", "path", "paths", "save", "export", "passphrase_file"}
_ITEM_METAVARS = {"NODE", "WORKNODE", "TASK", "ITEM", "TRIGGER", "ON"}
_WAITS = {"timeout", "seconds", "wait"}
_ODD_TEXTS = [
    "",
    " ",
    "\0",
    "a\nb",
    "\u00b2",
    "\ud800",
    "-1",
    "9" * 30,
    "9" * 30 + "d",
    "x" * 300,
    "no/such",
    # The root is an item without a record.
    "/",
]
_ODD_VALUES = [None, 2**70, 1.5, float("nan"), "\ud800", "9" * 30, [[]], {"": {"\ud800": None}}]
_FIELDS = ["title", "status", "due", "estimate", "labels", "blocks", "comments", "retry_count", "x"]
#: Values that random generation rarely puts into an otherwise valid request, by argument type.
_ODD: dict[str, list[Any]] = {
    "text": _ODD_TEXTS,
    "texts": [[text] for text in _ODD_TEXTS],
    "int": [-1, 0, 2**63, 10**400],
    "number": [-1, 0, 1e308, 10**400],
    "flag": [True],
    "pairs": [[[name, value]] for name in _FIELDS for value in _ODD_VALUES],
}
_ROUTES = [
    (path, method.upper()) for path, item in openapi.document()["paths"].items() for method in item
]


class Target:
    """A node on loopback with a few items, and a token for everything."""

    def __init__(self, folder: Path, pid: int, stack: ExitStack) -> None:
        self.folder, self.pid, self._stack = folder, pid, stack
        self._starts = 0
        self.http = stack.enter_context(requests.Session())
        self.http.trust_env = False
        self.start()

    def start(self) -> None:
        self._starts += 1
        self.machine = machine = Machine(self.folder / f"home-{self._starts}")
        self._stack.callback(machine.end)
        address = free_address()
        machine.ok("init", "--name", "fuzz")
        machine.ok("up", *LOOPBACK_ONLY, "--http", address, cwd=self.folder)
        self.url = f"http://{address}"
        secret = machine.ok("token", "create", "--may", "all")["token"]
        self.http.headers["Authorization"] = f"Bearer {secret}"

    def call(self, name: str, /, **args: Any) -> Any:
        response = self.http.post(f"{self.url}/v1/op/{name}", json=args, timeout=60)
        assert response.ok, response.text
        return response.json()["data"]

    def failures(self) -> list[str]:
        """Return the latest internal errors in the node's log."""
        lines = (self.machine.home / "node.log").read_text().splitlines()
        return [json.loads(line)["error"] for line in lines if '"api.failed"' in line][-3:]

    def new_items(self) -> list[str]:
        """Create items in different states, for requests to refer to."""
        project = self.call("create", title="project", kind="project")["id"]
        tasks = [self.call("create", title=title, under=project)["id"] for title in "abc"]
        self.call("claim", node=tasks[1:])
        self.call("done", node=tasks[2])
        trigger = self.call("trigger_add", type="idle", when="9d", create="x", under=project)
        return ["/", project, *tasks, trigger["id"]]

    def sanitized(self, argument: Argument, value: Any, item: str | None) -> Any:
        """Return a generated value that is safe to send, and often names an existing *item*."""
        metavars = {argument.place, argument.value}
        if isinstance(value, list) and argument.type != "pairs":
            return [self.sanitized(argument, member, item) for member in value]
        if isinstance(value, str) and (argument.name in _PATH_NAMES or argument.is_path):
            return f"{self.folder}/files/{value.replace('..', '')}"
        if (
            isinstance(value, str)
            and item
            and (argument.name == "node" or metavars & _ITEM_METAVARS)
        ):
            return item
        if argument.name == "pid" and type(value) in {int, float}:
            return self.pid
        if argument.name in _WAITS and type(value) in {int, float}:
            return min(value, 0.05)
        return value


@pytest.fixture(scope="module")
def target(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Target]:
    folder = tmp_path_factory.mktemp("schemathesis")
    (folder / "files").mkdir()
    idle = [sys.executable, "-c", "import sys; sys.stdin.read()"]
    with ExitStack() as stack:
        process = stack.enter_context(
            subprocess.Popen(idle, stdin=subprocess.PIPE, start_new_session=True)
        )
        yield Target(folder, process.pid, stack)


@pytest.fixture(scope="module")
def schema() -> Any:
    return schemathesis.openapi.from_dict(openapi.document())


@pytest.mark.parametrize(("path", "method"), _ROUTES)
def test_no_request_gets_status_500(target: Target, schema: Any, path: str, method: str) -> None:
    operation = OPERATIONS.get(path.rpartition("/")[2])
    ends_node = operation is not None and operation.name in ENDS_NODE
    modes = schemathesis.GenerationMode
    valid = schema[path][method].as_strategy(generation_mode=modes.POSITIVE)
    invalid = schema[path][method].as_strategy(generation_mode=modes.NEGATIVE)
    items = st.sampled_from([*target.new_items(), None])
    errors = {}

    @settings(
        max_examples=4 if ends_node else EXAMPLES,
        deadline=None,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    @given(case=st.one_of(valid, invalid), data=st.data())
    def send(case: Any, data: st.DataObject) -> None:
        if operation is not None and isinstance(case.body, dict):
            for argument in operation.arguments:
                if argument.name in case.body:
                    value = case.body[argument.name]
                    case.body[argument.name] = target.sanitized(argument, value, data.draw(items))
            if operation.is_stream:
                case.body["limit"] = 0
        elif operation is not None and operation.is_stream:
            return  # Without a limit it would never answer.
        request = case.as_transport_kwargs(base_url=target.url)
        request["headers"] = {"Content-Type": "application/json"}
        with target.http.request(**request, stream=True, timeout=60) as response:
            if response.status_code == 500:
                errors[response.text[:200]] = case.body
            if ends_node and response.status_code == 200:
                target.machine.end()
                target.start()

    send()
    assert not errors, f"{errors}\n{target.failures()}"


@pytest.mark.parametrize("name", [name for name in OPERATIONS if name not in {*ENDS_NODE, "watch"}])
def test_one_odd_argument_does_not_get_status_500(target: Target, name: str) -> None:
    operation, errors = OPERATIONS[name], {}
    for argument in operation.arguments:
        _, project, free, claimed, *_ = target.new_items()
        ids = {TARGET: claimed, PARENT: project, ELSEWHERE: free}
        base = next(calls_of_operation(operation)).with_ids(ids).args
        for value in _ODD[argument.type]:
            args = base | {argument.name: value}
            body = {
                spec.name: target.sanitized(spec, args[spec.name], None)
                for spec in operation.arguments
                if spec.name in args
            }
            response = target.http.post(f"{target.url}/v1/op/{name}", json.dumps(body), timeout=60)
            if response.status_code == 500:
                errors[f"{argument.name}={value!a:.60}"] = response.text[29:180]
        target.call("archive", node=project)
    assert not errors, f"{errors}\n{target.failures()}"
