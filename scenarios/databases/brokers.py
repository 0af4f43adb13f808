"""NATS and Kafka with a broker in each cluster, of which one is lost."""

from scenarios.databases.objects import PROGRAMS, PYTHON, member, members
from scenarios.harness import CLUSTERS, DOMAIN, EAST, EUROPE, WEST, Program, ProgramMesh, eventually, require, run


def nats(mesh: ProgramMesh) -> None:
    """clients in three clusters hear each other, also after the server of one has crashed"""
    require("nats-server")
    mesh.start_clusters(members("nats", 6222))
    servers = []
    for cluster in CLUSTERS:
        routes = ",".join(f"nats://{member('nats', other)}:6222" for other in CLUSTERS if other != cluster)
        own = ["--cluster", "nats://0.0.0.0:6222", "--cluster_advertise", f"{member('nats', cluster)}:6222"]
        servers.append(mesh.start(cluster, "nats", ["nats-server", "--cluster_name", "bus", *own, "--routes", routes], [4222]))
    for server in servers:
        eventually("a server is ready", lambda: "Server is ready" in server.output.with_suffix(".err").read_text())
    clients = [mesh.start(cluster, "client", [PYTHON, PROGRAMS / "nats_client.py", f"nats.{DOMAIN}"]) for cluster in CLUSTERS]
    expect_messages(clients)
    servers[0].kill()
    expect_messages(clients)


def expect_messages(clients: list[Program]) -> None:
    for client in clients:
        # Some messages may have been on their way already.
        old = len(client.lines()) + 20
        eventually(f"{client.output.stem} hears all clusters", lambda: set(client.lines()[old:]) == set(CLUSTERS), 60)


def kafka(mesh: ProgramMesh) -> None:
    """Kafka keeps all acknowledged records and takes more when one of its three clusters is lost"""
    require("java", "mvn", "kcat")
    fetch = ["org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies", f"-DoutputDirectory={mesh.folder}/jars"]
    run(["mvn", "--batch-mode", "--quiet", "--file", PROGRAMS.with_name("kafka.pom.xml"), *fetch], timeout=600)
    mesh.start_clusters(members("kafka", 9092, 9093))
    for cluster in CLUSTERS:
        start_kafka(mesh, cluster)
    kcat = ["kcat", "-b", f"kafka.{DOMAIN}:9092"]
    acknowledged: set[str] = set()

    def produce(cluster: str, batch: str) -> bool:
        records = [f"{batch}-{number}" for number in range(100)]
        # The keys spread the records over all partitions, and so over all brokers.
        text = "".join(f"{record}:{record}\n" for record in records)
        mesh.call(cluster, *kcat, "-P", "-t", "orders", "-K:", "-X", "acks=all", text=text)
        acknowledged.update(records)
        return True

    eventually("three brokers have joined", lambda: "3 brokers" in mesh.call(EAST, *kcat, "-L"), pause=3)
    eventually("records are written", lambda: produce(EAST, "before"))
    mesh.isthmus("cluster", "kill", EAST)
    eventually(f"records are written without {EAST}", lambda: produce(WEST, "after"))
    eventually("all records are read", lambda: set(mesh.call(EUROPE, *kcat, "-C", "-t", "orders", "-e").split()) == acknowledged)


def start_kafka(mesh: ProgramMesh, cluster: str) -> None:
    settings = {
        "process.roles": "broker,controller",
        "node.id": CLUSTERS.index(cluster),
        "controller.quorum.voters": ",".join(f"{node}@{member('kafka', one)}:9093" for node, one in enumerate(CLUSTERS)),
        "controller.listener.names": "CONTROLLER",
        "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
        "advertised.listeners": f"PLAINTEXT://{member('kafka', cluster)}:9092",
        "log.dirs": mesh.folder / f"kafka-{cluster}",
        "num.partitions": 3,
        "default.replication.factor": 3,
        "min.insync.replicas": 2,
    }
    file = mesh.write(f"kafka-{cluster}.properties", "".join(f"{key}={value}\n" for key, value in settings.items()))
    java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", f"{mesh.folder}/jars/*"]
    run([*java, "kafka.tools.StorageTool", "format", "--cluster-id", "aXN0aG11cy1zdG9yaWVzIQ", "--config", file])
    mesh.start(cluster, "kafka", [*java, "kafka.Kafka", file], [9092])
