"""The local time zone, used for dates and times that do not specify one."""

from __future__ import annotations

import os
import re
import time
from datetime import datetime, timedelta, tzinfo
from pathlib import Path
from typing import Final
from zoneinfo import available_timezones

from mesh.core.errors import Mistake

_ZONE: Final = Path("/etc/localtime")
#: A Mac without a downloaded update of its zones has them in `zoneinfo.default`.
_ZONE_FOLDER: Final = re.compile(r"/zoneinfo[^/]*/")
_EPOCH: Final = datetime(1970, 1, 1)  # noqa: DTZ001 - tzinfo works with naive values


class LocalZone(tzinfo):
    """The system's time zone, with the UTC offset that applies at each instant."""

    def utcoffset(self, dt: datetime | None) -> timedelta | None:
        if dt is None:
            return None
        moment = time.localtime(time.mktime((*dt.timetuple()[:8], -1)))
        return timedelta(seconds=moment.tm_gmtoff)

    def dst(self, dt: datetime | None) -> timedelta | None:  # noqa: ARG002 - tzinfo's signature
        return None

    def tzname(self, dt: datetime | None) -> str | None:  # noqa: ARG002 - tzinfo's signature
        return None

    def fromutc(self, dt: datetime) -> datetime:
        seconds = (dt.replace(tzinfo=None) - _EPOCH).total_seconds()
        return dt + timedelta(seconds=time.localtime(seconds).tm_gmtoff)


def zone_name() -> str:
    """Return the IANA name of the local time zone, such as `Europe/Berlin`; UTC if unknown."""
    return _known_name() or "UTC"


def schedule_zone(option: str) -> str:
    """
    Return `zone_name` for a schedule whose caller has not named a zone with *option*.

    Raises Mistake if the schedule would not fire at the local time that it names.
    """
    if _known_name() is None and (time.timezone or time.altzone):
        in_variable, _ = _names()
        cause = f"TZ is {in_variable!r:.60}" if in_variable else f"{_ZONE} is no link to a zone"
        raise Mistake(
            f"the name of the local time zone is unknown, since {cause}",
            hint=f"name a zone such as Europe/Berlin or UTC with {option}",
        )
    return zone_name()


def _known_name() -> str | None:
    in_variable, in_link = _names()
    name = in_variable or in_link
    return name if name in available_timezones() else None


def _names() -> tuple[str, str]:
    """Return what may be a zone's name in TZ, and in the link that stands for the zone."""
    variable = os.environ.get("TZ", "").removeprefix(":")
    name, link = ("", Path(variable)) if variable.startswith("/") else (variable, _ZONE)
    return name, _ZONE_FOLDER.split(str(link.resolve()))[-1]
