"""The guide "Run a service" prints what it shows, with the programs of `examples/service`."""

import json
import re
import shutil

import pytest

from tests import manual
from tests.cli.machine import ROOT
from tests.ports import free_port
from tests.transcripts import follow

EXAMPLE = ROOT / "examples/service"
PAGE = manual.page("guides/run-a-service.md")
#: Takes the place of the import of the exporter, and writes each span to a file.
FILE_EXPORTER = """
from opentelemetry.sdk.trace.export import ConsoleSpanExporter
def OTLPSpanExporter():
    file = open("spans.jsonl", "a")
    return ConsoleSpanExporter(out=file, formatter=lambda span: span.to_json(None) + "\\n")
"""


def words(code):
    return re.sub(r"\s+", "", code)


def test_the_guides_code_is_that_of_the_example():
    programs = words("".join(path.read_text() for path in EXAMPLE.glob("*.py")))
    blocks = re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL)
    assert blocks and [it for it in blocks if words(it) not in programs] == []


def test_the_guide_explains_each_shipped_rule():
    rules = re.findall(r"- alert: (\w+)", (EXAMPLE / "mesh.rules.yml").read_text())
    assert set(re.findall(r"`(Mesh[A-Z]\w+)`", PAGE)) == set(rules)


@pytest.mark.full
@pytest.mark.integration
@pytest.mark.timeout(300)
def test_the_service_works_and_leaves_one_trace_without_the_document(tmp_path):
    shutil.copytree(EXAMPLE, tmp_path, dirs_exist_ok=True)
    telemetry = tmp_path / "telemetry.py"
    exporter = re.search(r"from .* import OTLPSpanExporter", telemetry.read_text())[0]
    telemetry.write_text(telemetry.read_text().replace(exporter, FILE_EXPORTER))
    page = PAGE.replace(" OTEL_SDK_DISABLED=true", "")
    for port in ("8000", "9464"):
        page = page.replace(port, str(free_port()))
    follow(page, tmp_path)

    text = (tmp_path / "spans.jsonl").read_text()
    spans = [json.loads(line) for line in text.splitlines()]
    (trace,) = {it["context"]["trace_id"] for it in spans if it["name"] == "send"}
    names = [it["name"] for it in spans if it["context"]["trace_id"] == trace]
    shown = re.search(r"```text\n(.*?)```", PAGE, re.DOTALL)[1]
    for name in re.findall(r"(?m)^[^\w\n]*(.+?)(?:  .*)?$", shown):
        assert name in names
    assert (names.count("extract"), names.count("publish")) == (1, 1)
    assert "doubled" not in text
