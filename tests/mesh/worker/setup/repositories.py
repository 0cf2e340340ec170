"""The files of small repositories, and their survey."""

from __future__ import annotations

import json

from mesh.worker.git.clones.committed_files import Files
from mesh.worker.setup.survey import Survey

PYTEST = {"tests/test_a.py": "def test(): pass"}
CI = ".github/workflows/ci.yml"


def package(test="node --test", scripts=None, **more):
    scripts = {"test": test, **(scripts or {})} if test else scripts or {}
    return {"package.json": json.dumps({"scripts": scripts, **more})}


def files(texts):
    return Files(dict.fromkeys(texts, "100644"), texts.get)


def surveyed(texts):
    return Survey.of(files(texts), "main")


def workflow(*steps, on="push", **job):
    listed = [{"run": step} if isinstance(step, str) else step for step in steps]
    return {CI: json.dumps({"on": on, "jobs": {"ci": {**job, "steps": listed}}})}
