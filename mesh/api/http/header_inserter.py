"""Adding a header to each HTTP/1 request on a connection, and changing no other byte."""

lazy import h11


class HeaderInserter:
    """
    Makes *header* the first one of each request.

    It finds the requests with the server's own parser. From the first bytes that are not HTTP/1 on,
    it changes nothing, so that the server can refuse them or speak HTTP/2.
    """

    def __init__(self, header: bytes) -> None:
        self._line = header + b"\r\n"
        self._parser: h11.Connection | None = h11.Connection(h11.SERVER)
        #: The start of a request whose head is incomplete. The parser limits its size.
        self._held = b""

    def convert(self, data: bytes) -> bytes:
        """Return what to pass on, now that *data* has arrived."""
        parts = []
        while data and self._parser is not None:
            part, data = self._split(self._parser, data)
            parts.append(part)
        return b"".join((*parts, data))

    def _split(self, parser: h11.Connection, data: bytes) -> tuple[bytes, bytes]:
        """Return what to pass on of the current request, and the bytes that follow its end."""
        parser.receive_data(data)
        data = self._held + data
        self._held = b""
        try:
            while (event := parser.next_event()) is not h11.NEED_DATA:
                if isinstance(event, h11.EndOfMessage):
                    self._parser = h11.Connection(h11.SERVER)
                    rest, _ = parser.trailing_data
                    return data.removesuffix(rest), rest
                if isinstance(event, h11.Request):
                    if not event.http_version.startswith(b"1."):
                        self._parser = None
                        return data, b""
                    data = data.replace(b"\n", b"\n" + self._line, 1)
        except h11.RemoteProtocolError:
            self._parser = None
            return data, b""
        if parser.their_state is h11.IDLE:
            self._held = data
            return b"", b""
        return data, b""
