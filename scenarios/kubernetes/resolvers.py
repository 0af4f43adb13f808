"""Debian's Unbound and BIND as resolvers, below a root of their own. They reach nothing but the test's name servers."""

import contextlib
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

PARENT = "shop.example"
ZONE = f"edge.{PARENT}"
HOST = f"www.{PARENT}"
NAME = f"www.{ZONE}"
ROOT_SERVER = "127.53.0.1"
PARENT_SERVER = "127.53.0.2"
RESOLVERS = {"Unbound": "127.53.0.3", "BIND": "127.53.0.4"}
START_SECONDS = 60
SOA = "@ SOA ns hostmaster 1 14400 3600 1209600 1"


def name_server_of(cluster: str) -> str:
    return f"ingress.{cluster}.{PARENT}"


def delegation(ingresses: Mapping[str, str]) -> list[str]:
    """Returns the records of the manual for these clusters and their addresses."""
    records = [f"{ZONE}. 3600 IN NS {name_server_of(cluster)}." for cluster in sorted(ingresses)]
    records += [f"{name_server_of(cluster)}. 3600 IN A {ingresses[cluster]}" for cluster in sorted(ingresses)]
    return [*records, f"{HOST}. 300 IN CNAME {NAME}."]


class Resolvers:
    def __init__(self, folder: Path, enter: Sequence[str] = ()) -> None:
        """`enter` begins a command in the test's network namespace, unless this process is in it."""
        self.folder = folder
        self.enter = list(enter)
        self.hints = folder / "root.hints"
        self.resolv_conf = folder / "resolv.conf"

    def with_resolver(self, *command: str) -> list[str]:
        """Returns a command line whose system resolver is Unbound."""
        script = f'mount --bind {self.resolv_conf} /etc/resolv.conf && exec "$@"'
        return [*self.enter, "unshare", "--mount", "sh", "-c", script, "sh", *command]

    def resolve(self, server: str, name: str = HOST, *options: str) -> list[str]:
        """Returns the IPv4 addresses of a name. It waits as long as the C library does."""
        command = [*self.enter, "dig", "+short", "+time=5", "+tries=2", *options, f"@{server}", name, "A"]
        lines = subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()
        return [line for line in lines if line.replace(".", "").isdigit()]

    @contextlib.contextmanager
    def running(self, records: Sequence[str]) -> Iterator[None]:
        """Starts all servers with empty caches. `records` are added to the parent zone."""
        self.write_zones(records)
        for address in [ROOT_SERVER, PARENT_SERVER, *RESOLVERS.values()]:
            # BIND listens only at addresses that an interface has.
            subprocess.run([*self.enter, "ip", "address", "replace", f"{address}/32", "dev", "lo"], check=True)
        commands = [
            self.named("root", ROOT_SERVER, "recursion no;", 'zone "." { type primary; file "root.zone"; };'),
            self.named("parent", PARENT_SERVER, "recursion no;", f'zone "{PARENT}" {{ type primary; file "parent.zone"; }};'),
            self.named("bind", RESOLVERS["BIND"], "allow-recursion { any; };", 'zone "." { type hint; file "root.hints"; };'),
            self.unbound(),
        ]
        with contextlib.ExitStack() as stack, (self.folder / "resolvers.log").open("a") as log:
            for command, address in zip(commands, [ROOT_SERVER, PARENT_SERVER, *reversed(RESOLVERS.values())], strict=True):
                process = stack.enter_context(subprocess.Popen([*self.enter, *command], stdout=log, stderr=log, cwd=self.folder))
                stack.callback(process.kill)
                self.await_server(address)
            yield

    def await_server(self, address: str) -> None:
        deadline = time.monotonic() + START_SECONDS
        while not self.resolve(address, "ns." if address == ROOT_SERVER else f"ns.{PARENT}"):
            if time.monotonic() > deadline:
                raise TimeoutError(f"the name server at {address} has not started; see {self.folder}/resolvers.log")
            time.sleep(0.2)

    def write_zones(self, records: Sequence[str]) -> None:
        root = ["@ NS ns", f"ns A {ROOT_SERVER}", f"{PARENT}. NS ns.{PARENT}.", f"ns.{PARENT}. A {PARENT_SERVER}"]
        parent = ["@ NS ns", f"ns A {PARENT_SERVER}", "@ MX 10 ns", *records]
        for name, lines in [("root.zone", root), ("parent.zone", parent)]:
            (self.folder / name).write_text("\n".join(["$TTL 3600", SOA, *lines, ""]))
        self.hints.write_text(f". 3600000 NS ns.\nns. 3600000 A {ROOT_SERVER}\n")
        self.resolv_conf.write_text(f"nameserver {RESOLVERS['Unbound']}\n")

    def named(self, name: str, address: str, options: str, zone: str) -> list[str]:
        file = self.folder / f"{name}.conf"
        file.write_text(f"""controls {{}};
            options {{
                directory "{self.folder}"; pid-file none; session-keyfile none; dnssec-validation no;
                listen-on {{ {address}; }}; listen-on-v6 {{ none; }}; {options}
            }};
            {zone}
        """)
        return ["named", "-g", "-4", "-n", "1", "-c", str(file)]

    def unbound(self) -> list[str]:
        file = self.folder / "unbound.conf"
        # With `use-caps-for-id`, it randomises the letter case of its queries, and compares that of the responses.
        file.write_text(f"""server:
            interface: {RESOLVERS["Unbound"]}
            access-control: 0.0.0.0/0 allow
            root-hints: "{self.hints}"
            do-not-query-localhost: no
            do-ip6: no
            use-caps-for-id: yes
            module-config: iterator
            username: ""
            chroot: ""
            pidfile: ""
            use-syslog: no
        """)
        return ["unbound", "-d", "-c", str(file)]
