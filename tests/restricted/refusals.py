"""Notes each write that a node's grants do not cover, also where the error is caught."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from unittest.mock import patch

from mesh.core.errors import Denied
from mesh.replica.write.session_grants import SessionGrants


@contextmanager
def noting_refusals(counts: Callable[..., bool] = lambda *_: True) -> Iterator[list[str]]:
    """Yield a list with a description of each refusal that `counts(author, draft, origins)`."""
    refusals: list[str] = []
    covering = SessionGrants.covering

    def noting(grants, draft, *args, **options):
        try:
            return covering(grants, draft, *args, **options)
        except Denied as error:
            if counts(grants.author, draft, options["origins"]):
                refusals.append(f"{error.message}: {[op.payload for op in draft]!r:.400}")
            raise

    with patch.object(SessionGrants, "covering", noting):
        yield refusals
