"""A registry with a password. The story `platform` has installed the mesh from it."""

import re

from scenarios.harness import Failed, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.platform_setup import IMAGES, PULL_SECRET, add_pull_secret, installed_image, on_node
from scenarios.kubernetes.stories.pod_networks import need_variant
from scenarios.kubernetes.stories.restricted_namespaces import findings
from scenarios.kubernetes.stories.workload_namespace import Namespace

# The words of containerd 1 and 2.
REFUSAL = re.compile("401 Unauthorized|no basic auth credentials")


def missing_pull_secret(mesh: Mesh) -> None:
    """a pod cannot pull the sidecar without the Secret; check names the Secret, and with it the pod starts"""
    need_variant(mesh, "registry")
    own = Namespace(mesh, "workloads-registry", mesh.first)
    own.create()
    on_node(own.cluster, f"{IMAGES} remove {installed_image(mesh)}")
    pod = own.client()
    pod["spec"]["nodeName"] = on_node(own.cluster, "hostname").strip()
    own.apply(pod)
    eventually("the registry refuses the node", lambda: REFUSAL.search(own.kubectl("get", "events")))

    def names_secret() -> bool:
        advice = str(findings(mesh, own.cluster, own.name))
        if PULL_SECRET not in advice or " logs " in advice:
            raise Failed(advice)
        return True

    try:
        eventually("check names the Secret, and not the logs of a container that never ran", names_secret, pause=5)
    finally:
        # This also returns the image to the node for later stories. A new pod does not wait for the kubelet's backoff.
        add_pull_secret(own.cluster, own.name)
        own.kubectl("delete", "pod/client")
        own.start(pod)
    own.delete()
