#!/usr/bin/env python3
"""A small web server that records when it ran, for the service tests.

    service_recorder.py NAME ADDRESS RECORD

Replies with NAME. Appends its PID and the time to RECORD, a file outside the volume, at startup and then every 10 ms.
All nodes run on one machine, so the times are comparable."""

import http.server
import os
import sys
import threading
import time

NAME, ADDRESS, RECORD = sys.argv[1:]


class Handler(http.server.BaseHTTPRequestHandler):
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
http.server.ThreadingHTTPServer((ADDRESS, 8080), Handler).serve_forever()
