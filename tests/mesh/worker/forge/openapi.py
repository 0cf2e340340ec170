"""Checking requests and responses against GitHub's published OpenAPI description."""

from __future__ import annotations

import json
import re
from functools import cache

import pytest
from attrs import define, field
from jsonschema import Draft4Validator, ValidationError
from jsonschema.exceptions import best_match

from tests.mesh.worker.forge.front import TOOLS

PATH = TOOLS / "node_modules" / "@octokit" / "openapi" / "generated" / "api.github.com.json"
_EMPTY = {"string": "", "integer": 0, "number": 0, "boolean": False, "array": []}


@cache
def description() -> Description:
    if not PATH.exists():
        pytest.skip("GitHub's OpenAPI description is not installed: `make forge-tools` needs npm")
    return Description(json.loads(PATH.read_bytes()))


@define
class Description:
    document: dict
    _validators: dict = field(factory=dict)
    _passed: set = field(factory=set)

    def resolved(self, part):
        while "$ref" in part:
            section, name = part["$ref"].split("/")[2:]
            part = self.document["components"][section][name]
        return part

    def strict(self, schema, *, is_closed=True):
        """Return *schema* as JSON Schema: without references and `nullable`, and closed."""
        schema = self.resolved(schema)
        result = {key: value for key, value in schema.items() if key != "example"}
        if "properties" in schema:
            result["properties"] = {k: self.strict(v) for k, v in schema["properties"].items()}
            result.setdefault("additionalProperties", not is_closed)
        if "items" in schema:
            result["items"] = self.strict(schema["items"])
        for key in schema.keys() & {"oneOf", "anyOf", "allOf"}:
            result[key] = [self.strict(part, is_closed=key != "allOf") for part in schema[key]]
        return {"anyOf": [{"type": "null"}, result]} if schema.get("nullable") else result

    def completed(self, schema, value):
        """Add to *value* the properties that *schema* requires, with empty values."""
        schema = self.resolved(schema)
        if isinstance(value, list) and "items" in schema:
            return [self.completed(schema["items"], item) for item in value]
        if "allOf" in schema:
            return self.completed(schema["allOf"][0], value)
        choices = schema.get("anyOf") or schema.get("oneOf") or ()
        for part in choices if isinstance(value, dict) else ():
            if value.keys() <= self.resolved(part).get("properties", {}).keys():
                return self.completed(part, value)
        if not isinstance(value, dict) or "properties" not in schema:
            return value
        known = schema["properties"]
        filled = {k: self._empty(known[k]) for k in schema.get("required", ()) if k not in value}
        return filled | {k: self.completed(known.get(k, {}), v) for k, v in value.items()}

    def _empty(self, schema):
        schema = self.resolved(schema)
        if schema.get("nullable") or "enum" in schema:
            return None if schema.get("nullable") else schema["enum"][0]
        return _EMPTY.get(
            schema.get("type"), None if "type" not in schema else self.completed(schema, {})
        )

    def validate(self, schema, value):
        if id(schema) not in self._validators:
            self._validators[id(schema)] = Draft4Validator(self.strict(schema))
        if (key := (id(schema), json.dumps(value))) not in self._passed:
            if error := best_match(self._validators[id(schema)].iter_errors(value)):
                raise ValidationError(f"{error.json_path}: {error.message}")
            self._passed.add(key)

    def check_request(self, method, template, parameters, body):
        operation = self.document["paths"][template][method.lower()]
        known = {(it := self.resolved(p))["name"]: it["schema"] for p in operation["parameters"]}
        for name, value in parameters.items():
            is_number = self.resolved(known[name]).get("type") == "integer"
            self.validate(known[name], int(value) if is_number else value)
        expected = operation.get("requestBody")
        assert (body is None and not (expected or {}).get("required")) or expected
        if body is not None or (expected or {}).get("required"):
            self.validate(expected["content"]["application/json"]["schema"], body)

    def response(self, method, template, status, value):
        """Return *value* completed. Fail unless the operation may answer so."""
        responses = self.document["paths"][template][method.lower()]["responses"]
        content = self.resolved(responses[str(status)]).get("content")
        if content is None:
            assert value is None
            return None
        value = self.completed(schema := content["application/json"]["schema"], value)
        self.validate(schema, value)
        return value


def pattern_of(template: str) -> re.Pattern:
    return re.compile(re.sub(r"\{(\w+)\}", r"(?P<\1>[^/]+)", template))
