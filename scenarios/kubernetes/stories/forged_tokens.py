"""Sidecars with false credentials: a forged token, a token for another audience, and one that registers for another namespace."""

import base64
import json

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SHOP, Mesh

NAMESPACE = "forgers"
TOKEN, ROOTS, POD, STATE = "/var/run/secrets/isthmus", "/var/run/isthmus/roots", "/var/run/isthmus/pod", "/var/lib/isthmus"


def forged(mesh: Mesh) -> None:
    """a forged token, or one for another audience, gets no identity; registrations for another namespace are refused"""
    cluster = mesh.first
    secret = {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "forged", "namespace": NAMESPACE},
        "stringData": {"token": forge_token()},
    }
    claims = {"POD_NAMESPACE": SHOP, "SERVICE_ACCOUNT": "bookinfo-details"}
    objects = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        secret,
        sidecar(mesh, "forger", {"secret": {"secretName": "forged"}}),
        sidecar(mesh, "misdirected", token_volume({})),
        sidecar(mesh, "impostor", token_volume({"audience": "isthmus.dev"}), claims),
    ]
    cluster.apply(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    wait_log(cluster, NAMESPACE, "pod/forger", "the API server of this cluster did not issue the token")
    wait_log(cluster, NAMESPACE, "pod/misdirected", "was issued for another audience than isthmus.dev")
    # Either replica of control may get the registration.
    wait_log(cluster, "isthmus-system", "--selector=app.kubernetes.io/component=control", "its own namespace")
    rows = mesh.isthmus.rows(cluster, "endpoints", f"details.{SHOP}")
    if any("impostor" in json.dumps(row) for row in rows):
        raise Failed(f"the impostor is an endpoint: {rows}")
    cluster.kubectl("delete", "namespace", NAMESPACE, "--wait=false")


def wait_log(cluster: Cluster, namespace: str, what: str, text: str) -> None:
    """Waits until a line of the log has this text."""

    def find() -> list[str]:
        lines = cluster.kubectl("-n", namespace, "logs", what, "--tail=200").splitlines()
        return [line for line in lines if text in line]

    eventually(f"the log of {what} has {text!r}", find)


def encode(part: Json) -> str:
    return base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=")


def forge_token() -> str:
    """Returns a well-formed token without a valid signature."""
    claims = {
        "iss": "https://kubernetes.default.svc.cluster.local",
        "aud": ["isthmus.dev"],
        "exp": 4102444800,
        "sub": f"system:serviceaccount:{SHOP}:bookinfo-details",
    }
    return ".".join([encode({"alg": "RS256", "kid": "x"}), encode(claims), encode("x" * 200)])


def token_volume(options: dict[str, str]) -> Json:
    return {"projected": {"sources": [{"serviceAccountToken": {"path": "token", "expirationSeconds": 3600} | options}]}}


def sidecar(mesh: Mesh, name: str, token: Json, claims: dict[str, str] | None = None) -> Json:
    """Returns a pod that runs a sidecar as injection configures it, with this token and these claims of its owner."""

    def field(path: str) -> Json:
        return {"valueFrom": {"fieldRef": {"fieldPath": path}}}

    cluster = mesh.first.name
    environment = {
        "POD_NAME": field("metadata.name"),
        "POD_NAMESPACE": field("metadata.namespace"),
        "POD_UID": field("metadata.uid"),
        "POD_IP": field("status.podIP"),
        "SERVICE_ACCOUNT": {"value": "default"},
        "ISTHMUS_MESH": {"value": "mesh.local"},
        "ISTHMUS_CLUSTER": {"value": cluster},
        "ISTHMUS_TRUST_DOMAIN": {"value": f"{cluster}.mesh.local"},
        "ISTHMUS_CONTROL": {"value": "isthmus-control.isthmus-system.svc:15012"},
        "ISTHMUS_PROBES": {"value": "{}"},
    }
    environment |= {name: {"value": value} for name, value in (claims or {}).items()}
    downward = [{"path": of, "fieldRef": {"fieldPath": f"metadata.{of}"}} for of in ["labels", "annotations"]]
    volumes = {
        "token": token,
        "roots": {"configMap": {"name": "isthmus-roots"}},
        "pod": {"downwardAPI": {"items": downward}},
        "state": {"emptyDir": {}},
    }
    paths = {"token": TOKEN, "roots": ROOTS, "pod": POD, "state": STATE}
    container = {
        "name": "proxy",
        "image": mesh.image,
        "imagePullPolicy": "IfNotPresent",
        "args": ["proxy", "--pod"],
        "env": [{"name": name} | value for name, value in environment.items()],
        "volumeMounts": [{"name": name, "mountPath": path} for name, path in paths.items()],
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": {"app": "details", "isthmus.dev/inject": "false"}},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
            "securityContext": {"fsGroup": 1337},
            "volumes": [{"name": name} | volume for name, volume in volumes.items()],
        },
    }
