"""An HTTP server for tests that starts at once on any machine."""

import http.server
import socketserver


class HTTPServer(http.server.HTTPServer):
    """It does not look up its own name, which takes 35 s on GitHub's Macs."""

    def server_bind(self):
        socketserver.TCPServer.server_bind(self)
        self.server_name, self.server_port = self.server_address[:2]


class ThreadingHTTPServer(socketserver.ThreadingMixIn, HTTPServer):
    daemon_threads = True
