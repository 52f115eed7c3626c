"""A small client of the Kubernetes API. Each thread has its own connection."""

import http.client
import json
import ssl
import threading
import time


class ApiError(Exception):
    def __init__(self, status, message):
        super().__init__(f"{status}: {message}")
        self.status = status


class Api:
    def __init__(self, host, authority, token):
        self.host, self.token = host, token
        self.tls = ssl.create_default_context(cafile=authority)
        self.local = threading.local()

    def send(self, connection, method, path, body=None):
        # A custom resource has no strategy.
        patch = "merge-patch" if "snapshot.storage" in path else "strategic-merge-patch"
        kind = f"application/{patch}+json" if method == "PATCH" else "application/json"
        connection.request(method, path, None if body is None else json.dumps(body),
                           {"Authorization": f"Bearer {self.token}", "Content-Type": kind})
        reply = connection.getresponse()
        if reply.status >= 300:
            raise ApiError(reply.status, reply.read().decode())
        return reply

    def call(self, method, path, body=None):
        if not hasattr(self.local, "connection"):
            self.local.connection = http.client.HTTPSConnection(self.host, context=self.tls, timeout=120)
        elif time.monotonic() > self.local.usable_until:
            # The server drops a connection that has been idle for 90 s. The next request connects again.
            self.local.connection.close()
        self.local.usable_until = time.monotonic() + 30
        try:
            return json.load(self.send(self.local.connection, method, path, body))
        except (OSError, http.client.HTTPException):
            self.local.connection.close()
            raise

    def follow(self, path, timeout=None):
        """Lists the objects and then watches them, for ever. Yields each object and whether it exists."""
        listed = self.call("GET", path)
        version = listed["metadata"]["resourceVersion"]
        yield from ((item, True) for item in listed["items"])
        while True:
            connection = http.client.HTTPSConnection(self.host, context=self.tls, timeout=timeout)
            for line in self.send(connection, "GET", f"{path}?watch=1&resourceVersion={version}"):
                event = json.loads(line)
                version = event["object"]["metadata"]["resourceVersion"]
                yield event["object"], event["type"] != "DELETED"
