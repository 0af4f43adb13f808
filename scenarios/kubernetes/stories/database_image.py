"""One image with Debian's PostgreSQL, Patroni, etcd, Redis and NATS, their clients, and Python."""

import functools
import shutil
import tempfile
from pathlib import Path

from scenarios.harness import Json, Skipped, run
from scenarios.kubernetes.kube import BED
from scenarios.kubernetes.stories.ambient_setup import AmbientNode
from scenarios.kubernetes.stories.workload_namespace import pod

IMAGE = "localhost/databases:1"
PACKAGES = "postgresql patroni python3-etcd etcd-server redis-server nats-server"
PROGRAMS = ["python3", "patroni", "patronictl", "etcd", "redis-server", "redis-cli", "nats-server"]
LIBRARIES = "patroni psycopg2 psutil yaml urllib3 six.py etcd dns dateutil click prettytable wcwidth cdiff.py"
# PostgreSQL needs a user that has a name.
NOBODY = 65534


def write_image(archive: Path) -> None:
    programs = [shutil.which(name, path="/usr/bin:/usr/sbin") for name in PROGRAMS]
    postgres = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    if not postgres or None in programs:
        raise Skipped(f"needs these packages of Debian: {PACKAGES}")
    standard = Path("/usr/lib", Path("/usr/bin/python3").resolve().name)
    paths = [path for path in standard.iterdir() if not path.name.startswith(("config-", "test", "sitecustomize"))]
    paths += [path for name in LIBRARIES.split() for path in Path("/usr/lib/python3/dist-packages").glob(f"{name}*")]
    paths += [postgres, Path("/usr/share/postgresql", postgres.parent.name), Path("/usr/share/zoneinfo/UTC")]
    paths += [postgres.parent / f"lib/{name}.so" for name in ["plpgsql", "dict_snowball", "libpqwalreceiver"]]
    files = [f"--tree={path}" if path.is_dir() else path for path in paths]
    links = [f"/bin/{path.name}->{path}" for path in postgres.iterdir()]
    run([BED / "image", IMAGE, archive, "--shell", *programs, *files, *links])


@functools.cache
def load_image() -> None:
    """Brings the image to all nodes."""
    with tempfile.TemporaryDirectory() as folder:
        archive = Path(folder, "databases.tar")
        write_image(archive)
        run([BED / "load", archive])


def database_pod(node: AmbientNode, name: str, command: list[str], **container: Json) -> Json:
    """Returns a pod of the image with the label app=NAME. It can write to /tmp."""
    one = node.admissible(pod(name, {"image": IMAGE, "command": command, "workingDir": "/tmp", **container}))
    one["metadata"]["labels"]["app"] = name
    one["spec"]["securityContext"] = one["spec"]["securityContext"] | {"runAsUser": NOBODY, "runAsGroup": NOBODY}
    return one
