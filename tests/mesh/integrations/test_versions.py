"""An integration refuses a framework that is too old."""

import importlib
import sys
from importlib import metadata

import pytest

from mesh.integrations.versions import require_version


@pytest.mark.parametrize("version", ["0.29.9", "0.4", "0.29rc1"])
def test_older_version_is_refused_with_the_remedy(monkeypatch, version):
    monkeypatch.setattr(metadata, "version", lambda _: version)
    with pytest.raises(ImportError, match=f"openai-agents {version} .*'openai-agents>=0.30'"):
        require_version("openai-agents")


@pytest.mark.parametrize("version", ["0.30", "0.30.0rc1", "0.100.1", "1.0+local", "0.0.0", "main"])
def test_newer_or_unknown_version_is_accepted(monkeypatch, version):
    monkeypatch.setattr(metadata, "version", lambda _: version)
    assert require_version("openai-agents") is None


@pytest.mark.parametrize("integration", ["pydantic_ai", "openai_agents", "langchain", "langgraph"])
def test_import_of_an_integration_checks_the_version(monkeypatch, integration):
    monkeypatch.setattr(metadata, "version", lambda _: "0.1")
    monkeypatch.delitem(sys.modules, f"mesh.integrations.{integration}", raising=False)
    with pytest.raises(ImportError, match="too old"):
        importlib.import_module(f"mesh.integrations.{integration}")
