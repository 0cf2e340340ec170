"""The programs in `examples/` do what their docstrings say."""

import csv
import os
import re
import shutil
import subprocess
import sys
from contextlib import suppress
from subprocess import PIPE

import httpx
import pytest

from tests.cli.machine import ROOT
from tests.ports import free_port
from tests.waiting import wait_until

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]
#: Runs a program like `python PROGRAM`, but keeps its node off the network.
ON_LOOPBACK = """
import functools, runpy, sys, mesh
mesh.init = functools.partial(mesh.init, listen=[("127.0.0.1", 0)], mdns=False)
sys.argv.pop(0)
runpy.run_path(sys.argv[0], run_name="__main__")
"""


@pytest.fixture
def python(request, tmp_path):
    """Copy the example that the test is named after, and return what runs Python in the copy."""
    name = request.node.name.split("_")[1]
    shutil.copytree(ROOT / "examples" / name, tmp_path, dirs_exist_ok=True)

    def run(*arguments, code=0):
        command = [sys.executable, *arguments]
        ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ended.returncode == code, ended.stdout + ended.stderr
        return ended.stdout + (ended.stderr if code else "")

    return run


LABEL = ("-c", ON_LOOPBACK, "label_reviews.py", "reviews.csv", "labels.csv")


def test_batch_pays_only_for_an_edited_row(python, tmp_path):
    def label(code, separator):
        output = python(*LABEL, code=code)
        lines = (tmp_path / "labels.csv").read_text().splitlines()
        rows = csv.DictReader(lines, delimiter=separator)
        return output.count("calling the model"), [row["mood"] for row in rows]

    assert label(1, ",") == (5, ["good", "bad", "failed", "good", "good", "bad"])
    source = tmp_path / "reviews.csv"
    rows = list(csv.reader(source.read_text().replace("3,\n", "3,It broke too\n").splitlines()))
    with source.open("w", newline="") as file:
        csv.writer(file, delimiter=";").writerows(rows)
    assert label(0, ";") == (1, ["good", "bad", "bad", "good", "good", "bad"])


@pytest.mark.parametrize(
    ("content", "said"),
    [("id\treview\n1\tFast\n", "are ['id', 'review']"), ("id,text\n1,Fast, thanks\n", "line 2 of")],
)
def test_batch_refuses_a_table_that_it_cannot_read_at_once(python, tmp_path, content, said):
    (tmp_path / "reviews.csv").write_text(content)
    assert said in python(*LABEL, code=1)
    assert not (tmp_path / "home").exists()


def test_assistant_starts_with_one_command_and_its_own_mocks(python, tmp_path):
    port = free_port()
    variables = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "PORT": str(port)}
    command = [sys.executable, "-u", "-c", ON_LOOPBACK, "main.py"]
    with (
        subprocess.Popen(command, cwd=tmp_path, env=variables, stdout=PIPE, text=True) as program,
        httpx.Client(base_url=f"http://127.0.0.1:{port}/customers/", trust_env=False) as http,
    ):

        def questions():
            with suppress(httpx.TransportError):
                http.post("acme/chats/first", json={"text": "refund 17", "key": "1"})
                return http.get("acme").raise_for_status().json()["questions"]

        try:
            (question,) = wait_until(questions, "the refund's question")
            http.post("globex/returns/17").raise_for_status()
            for customer, text in [("globex", "no"), ("acme", "yes")]:
                answer = {"text": text, "employee": "ann"}
                http.post(f"{customer}/questions/{question['id']}", json=answer).raise_for_status()
            assert program.stdout.readline() == "The mock bank has refunded order 17 of acme\n"
        finally:
            program.terminate()
    assert program.returncode == 143


def test_regions_contractor_works_in_one_project_and_reads_no_other(python):
    output = python("tour.py")
    assert "ohio has 15 results" in output and "ohio has 18 results" in output, output
    assert "rent has 6 results: 3 Public by ohio, 3 Public by rent\n" in output, output
    assert "rent asks for an article of Internal: no item matches" in output, output
    assert re.search(r"paris has 21 results: .* 3 Public by rent\n$", output), output
