"""Tokens and public certificates."""

import base64
import hmac
import json
import subprocess
import tempfile
from pathlib import Path

from scenarios.harness import JsonObject

ISSUER = "https://login.test"
KEY = "current"


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def secret_of(key: str) -> bytes:
    return key.encode().ljust(32, b".")


def key_set(*keys: str) -> str:
    return json.dumps({"keys": [{"kty": "oct", "alg": "HS256", "kid": key, "k": encode(secret_of(key))} for key in keys]})


def bearer(**claims: str) -> dict[str, str]:
    """Returns the header with a token that the current key has signed."""
    parts = [{"alg": "HS256", "kid": KEY}, {"iss": ISSUER, "sub": "ann", "aud": "shop", **claims}]
    signed = ".".join(encode(json.dumps(part).encode()) for part in parts)
    signature = encode(hmac.digest(secret_of(KEY), signed.encode(), "sha256"))
    return {"authorization": f"Bearer {signed}.{signature}"}


def certificate(host: str, organization: str, days: int, seconds_ago: int = 0) -> JsonObject:
    """Returns the entries of a Secret with a self-signed certificate. With 0 days it expires at once."""
    with tempfile.TemporaryDirectory() as folder:
        create = "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out request"
        names = f"-subj /O={organization} -addext subjectAltName=DNS:{host}"
        sign = f"openssl x509 -req -in request -copy_extensions copy -days {days} -key tls.key -out tls.crt"
        if seconds_ago:
            # OpenSSL counts only whole days.
            sign = f"faketime -f -{seconds_ago} {sign}"
        for command in (f"{create} {names}", sign):
            subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
        return {name: Path(folder, name).read_text() for name in ("tls.crt", "tls.key")}
