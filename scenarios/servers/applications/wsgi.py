"""The application in gunicorn. calls.py describes its paths."""

import hashlib
import time
from collections.abc import Iterable
from http import HTTPStatus
from urllib.parse import parse_qsl
from wsgiref.types import StartResponse, WSGIEnvironment


def application(environment: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
    digest = hashlib.sha1(environment["wsgi.input"].read()).hexdigest()
    query = dict(parse_qsl(environment["QUERY_STRING"]))
    status, size = map(int, environment["PATH_INFO"].split("/")[1:])
    line = f"{environment['REQUEST_METHOD']} {environment['RAW_URI']} {digest}\n".encode()
    time.sleep(int(query["wait"]) / 1000)
    start_response(f"{status} {HTTPStatus(status).phrase}", [] if query["stream"] == "1" else [("Content-Length", str(size))])
    return [(line * (size // len(line) + 1))[:size]]
