"""The servers under test, and how each is built, started and stopped. Their applications are in the folder `applications`."""

import contextlib
import random
import shutil
import signal
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import run
from scenarios.servers.calls import RESPONSE_SIZES

APPLICATIONS = Path(__file__).resolve().parent / "applications"


@dataclass(frozen=True)
class Server:
    """In its commands and its configuration, @SITE@ stands for the copy of the applications, @PORT@ for the port, and @RUNTIME@
    for a folder of one instance."""

    name: str
    # The programs that must be installed.
    needs: tuple[str, ...]
    command: str
    build: str | None = None
    configuration: str | None = None
    # The signal that lets it finish its requests.
    stop_signal: signal.Signals = signal.SIGTERM
    # Whether its application has the path /login, and whether it knows the parameter `stray`.
    has_login: bool = False
    has_stray_bodies: bool = False
    # Whether it starts further workers under load, so that only its first burst meets few workers.
    adds_workers: bool = False

    def compile(self, site: Path) -> None:
        if self.build:
            run(self.build.split(), directory=site)

    def instance(self, site: Path, port: int) -> list[str]:
        """Prepares the files of one instance, and returns its command."""
        runtime = Path(tempfile.mkdtemp(prefix=f"{self.name}-", dir=site))
        runtime.chmod(0o755)

        def filled(text: str) -> str:
            return text.replace("@SITE@", str(site)).replace("@RUNTIME@", str(runtime)).replace("@PORT@", str(port))

        if self.configuration:
            (runtime / "conf").write_text(filled((site / self.configuration).read_text()))
        return [filled(word) for word in self.command.split()]


SERVERS = [
    Server(
        "apache",
        ("apache2",),
        "apache2 -D FOREGROUND -d @RUNTIME@ -f conf",
        configuration="apache.conf",
        stop_signal=signal.SIGWINCH,
        has_login=True,
        adds_workers=True,
    ),
    Server("nginx", ("nginx",), "nginx -p @RUNTIME@ -c conf", configuration="nginx.conf", stop_signal=signal.SIGQUIT),
    Server("gunicorn", ("gunicorn",), "gunicorn --chdir @SITE@ --bind 127.0.0.1:@PORT@ wsgi"),
    Server("jdk", ("java", "javac"), "java -cp @SITE@ Server @PORT@", build="javac Server.java"),
    Server("node", ("node",), "node @SITE@/server.js @PORT@", has_login=True, has_stray_bodies=True),
    Server("go", ("go",), "@SITE@/server @PORT@", build="go build server.go", has_login=True),
]


@contextlib.contextmanager
def copied_site() -> Iterator[Path]:
    """Provides the applications and the files of nginx. The workers of Apache and nginx are not root, and may be unable to read the
    checkout."""
    with tempfile.TemporaryDirectory(prefix="servers-site-") as folder:
        site = Path(folder)
        shutil.copytree(APPLICATIONS, site, dirs_exist_ok=True)
        (site / "200").mkdir()
        for size in RESPONSE_SIZES:
            (site / "200" / str(size)).write_bytes(random.randbytes(size))
        run(["chmod", "-R", "a+rX", site])
        yield site
