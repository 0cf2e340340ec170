"""The schemas of results in the typed OpenAPI document."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Literal, NotRequired, TypedDict

import pytest
from jsonschema import Draft202012Validator

from mesh.api.http import openapi
from mesh.api.http.result_schemas import ResultSchemas
from mesh.operations.specs import OPERATIONS
from tests.mesh.api.http.sites import open_site

READS = (
    "status", "peers", "stats", "health", "roles", "list", "tree", "ready", "backlog", "agents",
    "regions", "questions", "report", "log", "kind_list", "gate_list", "voters_list", "prime",
    "inbox", "ps", "token_list", "trigger_list", "budget_show", "review", "board",
)  # fmt: skip


class Partial(TypedDict, total=False):
    note: str


class Shelf(Partial):
    state: Literal["open", "shut"]
    size: NotRequired[int | None]
    below: list[Shelf]


def response_of(document: dict, path: str) -> dict:
    return document["paths"][path]["post"]["responses"]["200"]["content"]["application/json"]


def problems(name: str, data: object) -> list[str]:
    document = openapi.typed_document()
    schema = response_of(document, f"/v1/op/{name}")["schema"]["properties"]["data"]
    validator = Draft202012Validator({**schema, "components": document["components"]})
    errors = validator.iter_errors(json.loads(json.dumps(data)))
    return [f"{name} {error.json_path}: {error.message}" for error in errors]


def test_typed_dict_becomes_an_open_object_with_its_required_keys() -> None:
    schemas = ResultSchemas()
    reference = {"$ref": "#/components/schemas/Shelf"}
    assert schemas.of(Shelf) == reference
    assert schemas.components["Shelf"] == {
        "type": "object",
        "required": ["state", "below"],
        "properties": {
            "note": {"type": "string"},
            "state": {"type": "string", "enum": ["open", "shut"]},
            "size": {"anyOf": [{"type": "integer"}, {"type": "null"}]},
            "below": {"type": "array", "items": reference},
        },
    }


def test_union_names_the_larger_object_first() -> None:
    choices = ResultSchemas().of(Partial | Shelf)["anyOf"]
    assert [choice["$ref"].rpartition("/")[2] for choice in choices] == ["Shelf", "Partial"]


@pytest.mark.parametrize("annotation", [Path, set[str], bytes])
def test_type_without_a_json_form_is_refused(annotation: object) -> None:
    with pytest.raises(TypeError, match="has no form in JSON"):
        ResultSchemas().of(annotation)


def test_only_the_typed_document_has_a_schema_for_each_result() -> None:
    for path in [*(f"/v1/op/{name}" for name in OPERATIONS), "/v1/files"]:
        typed = response_of(openapi.typed_document(), path)["schema"]["properties"]["data"]
        plain = response_of(openapi.document(), path)["schema"]["properties"]["data"]
        assert typed.keys() & {"$ref", "type", "anyOf"}, path
        assert plain.keys() == {"description"}, path


def test_wrong_result_does_not_match() -> None:
    assert not problems("rename", {"node_id": "a", "name": "b", "was": "c", "newer": 1})
    assert problems("rename", {"node_id": "a", "name": "b"})
    assert problems("rename", {"node_id": "a", "name": "b", "was": 1})


@pytest.mark.parametrize("answer", ["full", "short"])
async def test_real_results_match_their_schemas(tmp_path: Path, answer: str) -> None:
    found = []
    async with open_site(tmp_path) as site:

        async def call(name: str, /, **args: object) -> dict:
            data = await site.do(name, session="tester", answer=answer, **args)
            found.extend(problems(name, data))
            return data

        first = (await call("create", title="First"))["id"]
        second = (await call("create", title="Second"))["id"]
        await call("comment", node=first, text="A remark")
        await call("claim", node=first)
        for name in READS:
            await call(name)
        await call("done", node=first)
        for name in ("show", "history", "why"):
            await call(name, node=first)
        await call("audit", what=first)
        closed, missing = await call("close", node=[second, "nothing"])
        assert "error" in missing
        assert "error" not in closed
        await call("report")
        served = await site.ask("GET", "/v1/openapi-typed.json", Authorization="")
    assert found == []
    assert json.loads(served.body) == json.loads(json.dumps(openapi.typed_document()))


@pytest.mark.slow
def test_typed_document_is_valid() -> None:
    validator = pytest.importorskip("openapi_spec_validator")
    document = json.loads(json.dumps(openapi.typed_document()))
    assert not list(validator.OpenAPIV31SpecValidator(document).iter_errors())
