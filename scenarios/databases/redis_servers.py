"""Redis with Sentinel, Redis Cluster, and a Redis that trusts only loopback."""

from scenarios.databases.objects import member, members
from scenarios.harness import CLUSTERS, DOMAIN, EAST, EUROPE, WEST, Failed, ProgramMesh, eventually, require

SERVER = ["redis-server", "--protected-mode", "no"]


def cli(mesh: ProgramMesh, host: str, line: str) -> str:
    return mesh.call(EUROPE, "redis-cli", "-h", host, *line.split())


def sentinel(mesh: ProgramMesh) -> None:
    """Sentinels in three clusters replace a primary whose cluster is lost, and a client finds the new one by name"""
    require("redis-server")
    mesh.start_clusters([*members("redis", 6379), *members("sentinel", 26379)])
    first = member("redis", EAST)
    for cluster in CLUSTERS:
        options = ["--dbfilename", f"{cluster}.rdb", "--replica-announce-ip", member("redis", cluster)]
        role = [] if cluster == EAST else ["--replicaof", first, "6379"]
        mesh.start(cluster, "redis", [*SERVER, *options, *role], [6379])
    eventually("the primary takes a write", lambda: cli(mesh, first, "set orders 42") == "OK")
    for cluster in CLUSTERS:
        eventually(f"{cluster} has the write", lambda: cli(mesh, member("redis", cluster), "get orders") == "42")
    for cluster in CLUSTERS:
        settings = [
            "resolve-hostnames yes",
            "announce-hostnames yes",
            f"announce-ip {member('sentinel', cluster)}",
            f"monitor shop {first} 6379 2",
            "down-after-milliseconds shop 3000",
            "failover-timeout shop 10000",
        ]
        file = mesh.write(f"sentinel-{cluster}.conf", "".join(f"sentinel {line}\n" for line in settings))
        mesh.start(cluster, "sentinel", ["redis-server", file, "--sentinel", "--protected-mode", "no"], [26379])

    def ask(cluster: str, question: str) -> str:
        return cli(mesh, member("sentinel", cluster), f"-p 26379 {question}")

    def primary() -> str:
        return ask(WEST, "sentinel get-master-addr-by-name shop").split()[0]

    for cluster in CLUSTERS:
        eventually(f"the Sentinel of {cluster} knows all", lambda: "slaves=2,sentinels=3" in ask(cluster, "info sentinel"))
    mesh.isthmus("cluster", "kill", EAST)
    eventually("a replica is promoted", lambda: primary() != first)
    eventually("the new primary takes a write", lambda: cli(mesh, primary(), "incr orders") == "43", 30)


def redis_cluster(mesh: ProgramMesh) -> None:
    """Redis Cluster forms with a shard in each cluster, and a client follows it to addresses that it has not looked up"""
    require("redis-server")
    mesh.start_clusters(members("redis", 6379, 16379))
    for cluster in CLUSTERS:
        lookup = f"until found=$(getent ahostsv4 virtual.{member('redis', cluster)}); do sleep 1; done"
        script = lookup + '; exec "$@" --cluster-announce-ip "${found%% *}"'
        options = ["--cluster-enabled", "yes", "--cluster-config-file", f"{cluster}.conf"]
        mesh.start(cluster, "redis", ["sh", "-c", script, "sh", *SERVER, *options], [6379])

    def address_of(cluster: str) -> str:
        eventually(f"{cluster} answers", lambda: cli(mesh, member("redis", cluster), "ping") == "PONG")
        return mesh.call(WEST, "getent", "ahostsv4", f"virtual.{member('redis', cluster)}").split()[0]

    addresses = [address_of(cluster) for cluster in CLUSTERS]
    mesh.call(WEST, "redis-cli", "--cluster", "create", *(f"{address}:6379" for address in addresses), "--cluster-yes")
    # Each of these keys belongs to another shard.
    for key in "abc":
        eventually(f"{key} is written", lambda: cli(mesh, addresses[0], f"-c set {key} stored") == "OK", 30)
    if (sizes := [cli(mesh, address, "dbsize") for address in addresses]) != ["1"] * 3:
        raise Failed(f"the shards have {sizes} keys, and not one each")


def loopback(mesh: ProgramMesh) -> None:
    """a Redis in protected mode denies a client of another cluster"""
    require("redis-server")
    mesh.start_clusters()
    mesh.start(EAST, "redis", ["redis-server", "--protected-mode", "yes"], [6379])
    # The server sends its denial unasked, and closes. A request could turn that close into a reset.
    listen = f"timeout 5 head -n 1 </dev/tcp/redis.{DOMAIN}/6379"
    eventually("the client is denied", lambda: "DENIED" in mesh.call(WEST, "bash", "-c", listen), 30)
