from importlib.util import find_spec

import pytest

from tests.mesh.api.sdk.conftest import m, node_home  # noqa: F401 - fixtures
from tests.mesh.integrations.desk import Desk
from tests.mesh.integrations.frameworks import FRAMEWORKS
from tests.mesh.integrations.model import serving_model


@pytest.fixture
def model(monkeypatch):
    with serving_model() as served:
        for name, value in served.environment().items():
            monkeypatch.setenv(name, value)
        yield served


@pytest.fixture(params=FRAMEWORKS)
def framework(request):
    if find_spec(request.param) is None:
        pytest.skip(f"{request.param} is not installed; `make test-full` installs it")
    return FRAMEWORKS[request.param]


@pytest.fixture(params=[False, True], ids=["lenient", "strict"])
def desk(request, m, model, caplog):  # noqa: F811 - a fixture
    return Desk(m, model, caplog, replay=request.param)
