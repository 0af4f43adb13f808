"""Starts and stops a server as Kubernetes does in a pod with a preStop hook: pod.py READY_PORT PORT SIGNAL COMMAND...

READY_PORT is open while the pod is ready. After SIGTERM the pod is unready for a while, and only then the server gets the SIGNAL
that stops it gracefully. Without that pause, real servers reset the connections that they have not accepted yet, in a mesh or not."""

import signal
import socket
import subprocess
import sys
import time

PRE_STOP_SECONDS = 2


def is_open(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def main() -> int:
    ready_port, port, stop_signal, *command = sys.argv[1:]
    # Apache signals its whole process group when it stops.
    server = subprocess.Popen(command, process_group=0)
    while not is_open(int(port)):
        if server.poll() is not None:
            return 1
        time.sleep(0.05)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        with socket.create_server(("127.0.0.1", int(ready_port))) as listener:
            print("ready", flush=True)
            while True:
                listener.accept()[0].close()
    except KeyboardInterrupt:
        time.sleep(PRE_STOP_SECONDS)
    server.send_signal(signal.Signals[stop_signal])
    return server.wait()


if __name__ == "__main__":
    sys.exit(main())
