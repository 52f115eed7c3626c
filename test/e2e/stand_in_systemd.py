#!/usr/bin/env python3
"""A fake systemd for the service tests. Its units outlive the process that started them, and restart unless they
were stopped.

StandIn creates a directory with a `systemctl`, to be put into PATH. Each network namespace counts as one host."""

import json
import os
import signal
import socket
import socketserver
import struct
import subprocess
import sys
import threading


class StandIn:
    def __init__(self, directory, command):
        """Every unit runs `command`, which is an argument list."""
        self.folder = directory
        self.command = command
        self.enabled = False
        self.processes = {}  # by network namespace
        self.wanted = set()
        self.changes = threading.RLock()
        os.mkdir(directory)
        os.symlink(os.path.abspath(__file__), os.path.join(directory, "systemctl"))

        class Request(socketserver.StreamRequestHandler):
            def handle(request):
                credentials = request.request.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
                reply = self.execute(json.loads(request.rfile.readline()), struct.unpack("3i", credentials)[0])
                request.wfile.write(json.dumps(reply).encode())

        self.server = socketserver.ThreadingUnixStreamServer(os.path.join(directory, "socket"), Request)
        self.server.daemon_threads = True
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def execute(self, words, asking):
        """Returns the output and the exit status of systemctl."""
        host = os.stat(f"/proc/{asking}/ns/net").st_ino
        verb = next(word for word in words if not word.startswith("-"))
        with self.changes:
            process = self.processes.get(host)
            if verb == "is-enabled":
                return ("enabled", 0) if self.enabled else ("disabled", 1)
            if verb == "is-active" and "--quiet" in words:
                return "", 0 if process and process.poll() is None else 3
            if verb == "is-active":
                return ("active", 0) if process and process.poll() is None else ("inactive", 3)
            if verb == "start":
                self.wanted.add(host)
                self.run(host, f"/proc/{asking}/ns/net")
                return "", 0
            if verb == "kill":
                if process:
                    process.send_signal(signal.SIGKILL)
                return "", 0
            assert verb == "stop", words
            self.wanted.discard(host)
            if process:
                process.terminate()
        if process and "--no-block" not in words:
            process.wait()
        return "", 0

    def run(self, host, space):
        if host in self.processes and self.processes[host].poll() is None:
            return
        descriptor = os.open(space, os.O_RDONLY)
        process = subprocess.Popen(["nsenter", f"--net=/proc/self/fd/{descriptor}", *self.command], pass_fds=[descriptor])
        self.processes[host] = process
        threading.Thread(target=self.restart, args=(host, process, descriptor), daemon=True).start()

    def restart(self, host, process, descriptor):
        """Restart=always"""
        process.wait()
        with self.changes:
            if host in self.wanted:
                self.run(host, f"/proc/self/fd/{descriptor}")
        os.close(descriptor)

    def end(self):
        with self.changes:
            self.wanted.clear()
            for process in self.processes.values():
                process.kill()
        self.server.shutdown()
        self.server.server_close()


def main():
    with socket.socket(socket.AF_UNIX) as server:
        server.connect(os.path.join(os.path.dirname(sys.argv[0]), "socket"))
        server.sendall(json.dumps(sys.argv[1:]).encode() + b"\n")
        text, status = json.loads(server.makefile().read())
    if text:
        print(text)
    sys.exit(status)


if __name__ == "__main__":
    main()
