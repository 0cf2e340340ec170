"""Shared test setup: hypothesis profiles, SIGINT handling, the tiers and the first seed."""

import os
import signal
import sys
import tempfile
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, Phase, settings

from crdt import classes

classes.checks_every_write = True
# A lazy name that is first used while a test has replaced it would keep the replacement for ever.
# The processes that tests start still import lazily.
sys.set_lazy_imports_filter(lambda _importer, name, _names: not name.startswith("mesh."))

# A failed assertion in a shared helper shows its values, as one in a test does.
pytest.register_assert_rewrite("tests.agents", "tests.cli", "tests.mesh", "tests.worst")

pytest_plugins = ["tests.tiers"]
pytest_plugins += ["tests.quick_tier", "tests.garbage_collection"]
pytest_plugins += ["tests.collecting", "tests.cost", "tests.turns", "tests.resuming"]

# A shell starts background jobs with SIGINT ignored, which their children would inherit.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

# The same examples on every machine and in every run, because a flaky test alerts the wrong person.
# No deadline either: it would measure the machine, and pytest's timeout still applies.
settings.register_profile(
    "default", max_examples=100, derandomize=True, deadline=None, print_blob=True
)
# New examples on every run: `make seeds`. `pytest_configure` sets their number.
settings.register_profile(
    "search",
    derandomize=False,
    database=None,
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
)
# For `make breaks`, which needs only the first failing example.
settings.register_profile(
    "unshrunk", settings.get_profile("default"), phases=[Phase.explicit, Phase.generate]
)
# For thousands of runs (`make mutants`), and for `make coverage`. A failing example is enough
# there; shrinking it would cost more than everything else.
settings.register_profile(
    "few",
    settings.get_profile("default"),
    max_examples=25,
    database=None,
    phases=[Phase.explicit, Phase.generate],
)
settings.load_profile("default")

#: Examples of each property in the profile `search`, per minute of the time budget.
EXAMPLES_PER_MINUTE = 5
TEMPORARY_CHARACTERS_MAX = 20
#: The first seed of every gate, so that a run can be repeated. `make seeds` draws new ones.
GATE_SEED = "1"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--minutes", type=float, default=30, help="The searches' time budget.")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    # Tests bind sockets below `tmp_path`, and a Mac's temporary folder leaves no room for that.
    if len(os.path.realpath(tempfile.gettempdir())) > TEMPORARY_CHARACTERS_MAX:
        os.environ["TMPDIR"] = tempfile.tempdir = "/tmp"
    os.environ.setdefault("MESH_SIM_SEED", GATE_SEED)
    examples = max(100, round(EXAMPLES_PER_MINUTE * config.getoption("minutes")))
    settings.register_profile("search", settings.get_profile("search"), max_examples=examples)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    for item in items:
        if not {"fresh", "machine", "network"}.isdisjoint(item.fixturenames):
            item.add_marker(pytest.mark.integration)


@pytest.fixture(autouse=True, scope="session")
def _memory_of_a_small_node() -> Iterator[None]:
    """Keep the health of a node in this process from counting the memory of all earlier tests."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("mesh.features.monitoring.checks.own_memory", lambda: 64 << 20)
        yield


@pytest.fixture(autouse=True, scope="session")
def _inner_runs_delete_no_folders() -> Iterator[None]:
    """Keep a pytest that a test starts from deleting the temporary folders of earlier runs.

    That can take longer than the test's timeout. The outer run deletes them when it ends.
    """
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTEST_ADDOPTS", "-o tmp_path_retention_count=1000000", prepend=" ")
        yield
