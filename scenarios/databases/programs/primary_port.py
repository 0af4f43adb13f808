"""Runs the given command of Patroni, and keeps a port open while it is the primary. That port stands for a readiness probe."""

import contextlib
import http.client
import socket
import subprocess
import sys
import time


def is_primary() -> bool:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", 8008, timeout=5)) as api:
        try:
            api.request("GET", "/primary")
            return api.getresponse().status == 200
        except (OSError, http.client.HTTPException):
            return False


patroni = subprocess.Popen(sys.argv[1:])
while patroni.poll() is None:
    if is_primary():
        with socket.create_server(("", 8009)) as listener:
            listener.settimeout(0.2)
            while is_primary():
                with contextlib.suppress(TimeoutError):
                    listener.accept()[0].close()
    time.sleep(0.2)
