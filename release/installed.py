"""Checks an installation as a user would: its version, its manual, and a mesh with a call between clusters and a script."""

import json
import os
import time
from contextlib import suppress
from pathlib import Path

from commands import ReleaseError, run

# Only the cluster us-west runs this service, so a call from us-east crosses clusters.
DETAILS = "http://details.bookinfo.svc.clusterset.local:9080/details/7"
EXIT_SECONDS = 20
CONFIG_SECONDS = 20
# LuaJIT and the limit of its memory depend on the processor and on the addresses that the kernel hands out.
SCRIPT = """\
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: allocate, namespace: bookinfo}
spec:
  selector: {matchLabels: {app: details}}
  match: [{mode: SERVER}]
  lua:
    inlineCode: |
      function envoy_on_request(handle)
        local text = string.rep("a", tonumber(handle:headers():get("x-bytes") or "0"))
        handle:respond({[":status"] = "202"}, tostring(#text))
      end
"""


def expect(condition: object, failure: str) -> None:
    if not condition:
        raise ReleaseError(failure)


class Installation:
    """The programs in PREFIX/bin, and the files in PREFIX/share."""

    def __init__(self, prefix: Path, home: Path) -> None:
        self.prefix = prefix.resolve()
        self.home = home
        home.mkdir()
        # Commands are found by name, and only system folders follow the installation. So no build of the checkout can step in.
        self.environment = {
            "PATH": f"{self.prefix}/bin:/usr/bin:/bin",
            "HOME": str(home),
            "ISTHMUS_STATE_DIR": str(home / "mesh"),
            # With an empty value, man derives its folders from PATH.
            "MANPATH": "",
        }

    def run(self, *command: str) -> str:
        return run(*command, cwd=self.home, env=self.environment)

    def check_version(self, version: str) -> None:
        printed = self.run("isthmus", "version", "--client").strip()
        expect(printed.startswith(f"isthmus {version} ("), f"`isthmus version` prints `{printed}`, not {version} and a commit")

    def check_documents(self) -> None:
        for page in ("isthmus", "isthmus-up"):
            found = self.run("man", "--where", page).strip()
            expect(found.startswith(str(self.prefix)), f"man finds {page} at `{found}`, which is not below {self.prefix}")
        expect("SYNOPSIS" in self.run("man", "isthmus"), "`man isthmus` shows no synopsis")
        share = self.prefix / "share"
        self.run("bash", "-c", 'source "$0" && complete -p isthmus', str(share / "bash-completion/completions/isthmus"))
        expected_texts = {
            "zsh/*/_isthmus": "#compdef isthmus",
            "fish/vendor_completions.d/isthmus.fish": "complete",
            "doc/isthmus/LICENSE": "Apache License",
            "doc/isthmus/THIRD-PARTY-NOTICES": "\ntokio ",
        }
        for pattern, text in expected_texts.items():
            has_text = any(text in path.read_text(encoding="utf-8") for path in share.glob(pattern))
            expect(has_text, f"no file {share / pattern} contains {text!r}")

    def processes(self) -> list[tuple[str, list[str]]]:
        """The file name and the arguments of every process that runs a program of this installation."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            # A process may have ended, or belong to another user.
            with suppress(OSError):
                program = (process / "exe").readlink()
                if program.parent == self.prefix / "bin":
                    found.append((program.name, os.fsdecode((process / "cmdline").read_bytes()).split("\0")[1:]))
        return found

    def check_call(self, first_number: int) -> None:
        sidecar = f"http://127.{first_number}.11.1:15080"
        # An empty --noproxy overrides NO_PROXY of the environment.
        answer = self.run("curl", "-sS", "--fail-with-body", "--max-time", "20", "--noproxy", "", "--proxy", sidecar, DETAILS)
        expect(json.loads(answer).get("id") == 7, f"{DETAILS} answered with another book: {answer}")
        trace = self.run("isthmus", "trace", "curl@us-east", "details.bookinfo:9080/details/7")
        expect("us-west" in trace, f"a call from us-east to details did not reach us-west:\n{trace}")

    def check_script(self, first_number: int) -> None:
        def status(size: int) -> str:
            options = ["--max-time", "20", "--noproxy", "", "--proxy", f"http://127.{first_number}.11.1:15080"]
            return self.run("curl", "-sS", *options, "-o", os.devnull, "-w", "%{http_code}", "-H", f"x-bytes: {size}", DETAILS)

        (self.home / "mesh/clusters/us-west/config/script.yaml").write_text(SCRIPT)
        deadline = time.monotonic() + CONFIG_SECONDS
        while (found := status(1 << 20)) != "202":
            expect(time.monotonic() < deadline, f"a request that a Lua script answers with 202 gets {found}")
            time.sleep(0.1)
        found = status(64 << 20)
        expect(found == "500", f"a request whose Lua script exceeds the memory limit gets {found}, not 500")

    def check_sidecars(self) -> None:
        processes = self.processes()
        expect(any(name == "isthmus-proxy" for name, _ in processes), "no sidecar runs as isthmus-proxy")
        unreplaced = [arguments for name, arguments in processes if name == "isthmus" and arguments[:1] == ["proxy"]]
        expect(not unreplaced, f"{len(unreplaced)} sidecars run as `isthmus proxy`, not as isthmus-proxy")

    def check_mesh(self, first_number: int) -> None:
        try:
            self.run("isthmus", "up", "--detach", "--first-number", str(first_number))
            self.check_call(first_number)
            self.check_script(first_number)
            self.check_sidecars()
        finally:
            if self.processes():
                self.run("isthmus", "down")
        deadline = time.monotonic() + EXIT_SECONDS
        while remaining := self.processes():
            expect(time.monotonic() < deadline, f"{EXIT_SECONDS} s after `isthmus down`, these still run: {remaining}")
            time.sleep(0.1)
