"""Operations have the user whom the API server names, and control works with narrowed permissions."""

import json
import subprocess

from scenarios.harness import Skipped, eventually
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh
from scenarios.kubernetes.stories.dashboard import expect
from scenarios.kubernetes.stories.upgrade import CHART


def authors(mesh: Mesh) -> None:
    """the command starts and cancels an operation under the name of its login"""
    cluster, service = mesh.first, f"ratings.{SHOP}"
    name = json.loads(cluster.kubectl("auth", "whoami", "-o", "json"))["status"]["userInfo"]["username"]
    pin = ["service", "pin", service, "--to", cluster.name, "--at", cluster.name, "--for", "2m"]
    # If the API server is too busy for a login, the author is unknown. The same pin again replaces it.
    eventually("the pin has the proven name", lambda: mesh.isthmus.rows(cluster, *pin)["done"]["by"].startswith(f"{name} ("))
    eventually("the pin is cancelled", lambda: mesh.isthmus(cluster, "service", "unpin", service))


def narrowed(mesh: Mesh) -> None:
    """control runs with the Secrets of one namespace, without Deployments, and with logins required"""
    if not mesh.options.newer:
        raise Skipped("needs --newer, because it upgrades twice")
    cluster = mesh.first

    def configure(secrets: list[str], gateways: list[str], login: bool) -> None:
        values = {"secretNamespaces": secrets, "gatewayNamespaces": gateways, "requireLogin": login}
        options = [f"--set-json=rbac.{key}={json.dumps(value)}" for key, value in values.items()]
        cluster.helm("upgrade", "isthmus", CHART, "-n", SYSTEM, "--reset-then-reuse-values", *options)
        for workload in cluster.kubectl("-n", SYSTEM, "get", "deploy,statefulset", "-o", "name").split():
            cluster.wait_rollout(SYSTEM, workload)

    def may(verb: str, resource: str, namespace: str) -> bool:
        command = ["kubectl", "--kubeconfig", str(cluster.kubeconfig), "auth", "can-i", "-q", verb, resource, "-n", namespace]
        return subprocess.run([*command, f"--as=system:serviceaccount:{SYSTEM}:control"], timeout=180).returncode == 0

    configure([SHOP], [], login=True)
    eventually("it may list the Secrets there", lambda: may("list", "secrets", SHOP))
    expect("other permissions", [may("list", "secrets", "default"), may("create", "deployments", SHOP)], [False, False])
    authors(mesh)
    configure(["*"], ["*"], login=False)
