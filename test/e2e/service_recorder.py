#!/usr/bin/env python3
"""A small web server that tells when it was at work, for the test of services.

    service_recorder.py NAME ADDRESS RECORD

Replies with NAME. Writes a line to RECORD, a file outside the volume, when it starts and then every 10 ms: its process and
the time. All nodes are on one machine, so the times compare."""

import http.server
import os
import sys
import threading
import time

NAME, ADDRESS, RECORD = sys.argv[1:]


class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(NAME.encode())

    def log_message(self, *_):
        pass


def record():
    file = os.open(RECORD, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    while True:
        os.write(file, f"{NAME} {os.getpid()} {time.monotonic()}\n".encode())
        time.sleep(0.01)


threading.Thread(target=record, daemon=True).start()
http.server.ThreadingHTTPServer((ADDRESS, 8080), Answer).serve_forever()
