"""
The session in which an agent's run continues the last one of the same task, role and agent.

A session is a cache, so no failure to read or write one fails a run.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import define, evolve, field, frozen

from mesh.storage import agent_sessions
from mesh.storage.agent_sessions import FILES, SessionRecord
from mesh.worker import confinement
from mesh.worker.agents.conversations import PrivateHome
from mesh.worker.agents.metering import Meter
from mesh.worker.agents.models import Purpose
from mesh.worker.agents.requests import Requests
from mesh.worker.agents.transcript import Profile
from mesh.worker.clock import Clock
from mesh.worker.confinement import STATE_VARIABLE
from mesh.worker.protocols import Assignment
from mesh.worker.sandbox.layout import Layout

#: An id comes from the agent's output, and goes into command lines and file patterns.
_ID: Final = re.compile(r"\w[\w.-]{0,63}", re.ASCII)
_MODEL: Final = re.compile(r"\w[!-~]{0,199}", re.ASCII)


@define
class Session:
    """One run's hold on the session that is stored at *place*."""

    place: Path
    record: SessionRecord
    profile: Profile
    clock: Clock
    warn: Callable[[str], None]
    #: What takes the resumed session back to the agent's default model.
    model_option: tuple[str, ...] = ()
    _is_saved: bool = True
    #: The private home of a confined agent, while it runs.
    _home: PrivateHome | None = None
    _requests: Requests = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._requests = Requests(self.profile.conversation.read_request)

    def requests(self, session: str | None) -> Requests:
        """Read what the agent has noted about its requests in *session* since the last call."""
        conversation = self.profile.conversation
        is_shared = not self.record.is_confined
        if session and _ID.fullmatch(session):
            with suppress(OSError):
                if self._home is not None:
                    conversation.read_private(self._requests, self._home, session)
                else:
                    folder = self._conversations
                    conversation.read(self._requests, folder, session, is_shared=is_shared)
        return self._requests

    @property
    def environment(self) -> Mapping[str, str]:
        """An agent that cannot resume gets a folder instead."""
        return {} if self.profile.resume else {STATE_VARIABLE: str(self.place / FILES)}

    @contextmanager
    def keeping(self, home: Path) -> Iterator[None]:
        """Give a confined agent its conversation in its private *home*, for the block."""

        def warn(text: str) -> None:
            self._is_saved = False
            self.warn(text)

        kept = self.place / FILES
        with self.profile.conversation.keeping(kept, home, clock=self.clock, warn=warn):
            self._home = PrivateHome(home)
            try:
                yield
            finally:
                self._home = None

    def remember(self, session: str, meter: Meter) -> None:
        """Have the next run resume *session*, for which *meter* has been charged."""
        if _ID.fullmatch(session):
            own = self.profile.conversation.own(session)
            found = self._conversations.glob(own) if own and not self.record.is_confined else ()
            self._store(
                id=session,
                # A worker that is killed may lose the end of the conversation.
                prompt=None,
                take_over=self.profile.take_over(session),
                counted=meter.stored,
                transcripts=sorted({*self.record.transcripts, *map(str, found)}),
            )

    def mend(self, session: str) -> None:
        """Repair what a stop has done to the files of *session*, once its turn has ended."""
        conversation = self.profile.conversation
        if conversation.mend is not None and _ID.fullmatch(session):
            with suppress(OSError):
                for path in self._conversations.glob(conversation.own(session)):
                    conversation.mend(path)

    def note_prompt(self, prompt: str) -> None:
        """Note that the remembered session has *prompt*, once its run has ended."""
        if self._is_saved:
            self._store(prompt=prompt)

    def note_model(self, model: str | None) -> None:
        """Note the *model* that has run, which is the agent's default if none was named."""
        if self.record.model is None and model and _MODEL.fullmatch(model):
            self._store(default_model=model)

    def note_refusals(self, count: int) -> None:
        if count != self.record.refused:
            self._store(refused=count)

    def forget(self) -> None:
        """Have the next run start from the work log."""
        self._store(id=None, take_over=[], counted=None)
        if self.profile.resume:
            shutil.rmtree(self.place / FILES, ignore_errors=True)

    def model(self, session: str) -> str | None:
        """Return the model that the agent has noted in *session*, once its turn has ended."""
        with suppress(OSError):
            if _ID.fullmatch(session):
                return self.profile.conversation.model(self._conversations, session)
        return None

    @property
    def _conversations(self) -> Path:
        if self.record.is_confined:
            return self.place / FILES
        return self.profile.login.source(self.profile.conversation.folder)

    def _store(self, **changes: object) -> None:
        self.record = evolve(self.record, **changes)  # type: ignore[arg-type]
        with suppress(OSError):
            self.record.write(self.place)


@frozen
class Sessions:
    """The sessions in the node's *home*, for a worker in *origin* that may use `--wrap`."""

    home: Path
    origin: Path
    wrap: str | None = None

    def open(
        self,
        assignment: Assignment,
        purpose: Purpose,
        profile: Profile,
        folder: Path,
        model: str | None = None,
    ) -> Session:
        """Return the session for a run in *folder*. It has an id if there is one to resume."""
        task = assignment.task
        client = assignment.client
        place = agent_sessions.place_of(
            self.home, purpose.task, role=purpose.role, agent=profile.name
        )
        record = SessionRecord(
            agent=profile.name,
            role=purpose.role,
            folder=str(folder),
            origin=str(self.origin),
            is_confined=confinement.is_confined(),
            head=None if folder == self.origin else _head(folder),
            wrap=self.wrap,
            trust=sorted(assignment.trust),
            attempt=assignment.attempt if purpose.task == task["id"] else None,
            model=model,
        )
        last = SessionRecord.read(place)
        option = tuple[str, ...]()
        if last is not None and _continues(record, last, has_id=bool(profile.resume)):
            record = evolve(record, id=last.id, take_over=last.take_over, counted=last.counted)
            record = evolve(record, prompt=last.prompt, model=model or last.model)
            if model is None and last.model and last.default_model:
                option = "--model", last.default_model
        else:
            shutil.rmtree(place / FILES, ignore_errors=True)
        if last is not None:
            record = evolve(
                record,
                transcripts=last.transcripts,
                default_model=last.default_model,
                refused=last.refused,
            )
        with suppress(OSError):
            for litter in place.glob("copy-*"):
                shutil.rmtree(litter)
            record.write(place)
            (place / FILES).mkdir(exist_ok=True)
        return Session(
            place,
            record,
            profile,
            client.clock,
            lambda it: client.echo(f"{task['short']}: {it}"),
            option,
        )


def _continues(new: SessionRecord, last: SessionRecord, *, has_id: bool) -> bool:
    """
    Whether a run may use what the *last* one has left.

    What a confined agent wrote never reaches an unconfined one, nor does text from before `--trust`
    reach a run under it. In another folder, Gemini CLI finds no session and OpenCode hangs.
    A session keeps its model unless another is named, so going back takes the default's name.
    """
    is_on_other_model = last.model and not (new.model or last.default_model)
    if has_id and (last.id is None or new.folder != last.folder or is_on_other_model):
        return False
    return (new.is_confined, new.trust) == (last.is_confined, last.trust)


def _head(folder: Path) -> str | None:
    with suppress(OSError, ValueError):
        if (layout := Layout.of(folder)) is not None and layout.is_linked:
            return (layout.directory / "HEAD").read_text().strip().removeprefix("ref: refs/heads/")
    return None
