"""The faults and administrative commands of a run. Each step begins and ends with a mesh that serves."""

import asyncio
import random
import shlex
import shutil
import time
from collections.abc import Awaitable, Callable

from scenarios.harness import CLUSTERS, EAST, NAMESPACE, Failed, eventually_async
from scenarios.promises.history import NAMED_AFTER, Hold
from scenarios.promises.mesh import Mesh
from scenarios.promises.services import HttpService, Service


class Steps:
    def __init__(self, mesh: Mesh, dice: random.Random, databases: list[Service], shop: HttpService, others: list[Service]) -> None:
        self.mesh = mesh
        self.dice = dice
        self.databases = databases
        self.shop = shop
        self.services = [*databases, shop, *others]
        # The clusters whose processes the current step has stopped or paused.
        self.disturbed: set[str] = set()

    def all(self) -> list[Callable[[], Awaitable[None]]]:
        return [
            self.switch_during_a_fault,
            self.hold_while_clients_give_up,
            self.lose_the_active_cluster,
            self.rebuild_a_cluster,
            self.restore_the_records,
            self.reinstall,
            self.edit_policies,
            self.move_the_operators,
            self.fault,
            self.break_the_shop,
        ]

    async def switch_during_a_fault(self) -> None:
        database = self.dice.choice(self.databases)
        to = self.standby_of(database)
        fault = asyncio.create_task(self.fault())
        await asyncio.sleep(0.3)
        try:
            await self.switch(database, to)
        except Failed as failure:
            print(f"     {str(failure)[-150:]}")
        await fault
        await eventually_async(f"the switchover to {to}", lambda: self.switch(database, to))

    async def hold_while_clients_give_up(self) -> None:
        database = self.dice.choice(self.databases)
        to = self.standby_of(database)
        await self.mesh.insist("switchover", f"{database.name}.{NAMESPACE}", "--to", to, "--hold")
        began = time.monotonic()
        await asyncio.sleep(4)
        database.history.holds.append(Hold(database.name, began, time.monotonic()))
        if self.dice.random() < 0.5:
            await self.switch(database, to)
        else:
            await self.mesh.isthmus_async("switchover", f"{database.name}.{NAMESPACE}", "--abort")

    async def lose_the_active_cluster(self) -> None:
        lost = self.dice.choice(self.databases).primary() or EAST
        await self.lose(lost)
        await self.mesh.isthmus_async("cluster", "start", lost)

    async def rebuild_a_cluster(self) -> None:
        lost = self.dice.choice(self.mesh.targets)
        await self.lose(lost)
        await self.mesh.take_over(lost)
        # Its manifests do not have the policy of residency, so the mesh must have kept that.
        self.mesh.delete([lost], "FailoverPolicy", "records")
        await self.mesh.rebuild(lost)
        await self.mesh.join(lost)

    async def restore_the_records(self) -> None:
        database = self.dice.choice(self.databases)
        old = database.primary() or EAST
        records = self.mesh.path(old, "control", "active-clusters.json")
        backup = self.mesh.state / "backup.json"
        shutil.copy(records, backup)
        await self.switch(database, self.standby_of(database))
        self.disturbed.add(old)
        await self.mesh.isthmus_async("cluster", "kill", old)
        shutil.copy(backup, records)
        await self.mesh.isthmus_async("cluster", "start", old)

    async def reinstall(self) -> None:
        database = self.dice.choice(self.databases)
        for kind in ("ServiceExport", "Service", "FailoverPolicy"):
            self.mesh.delete(CLUSTERS, kind, database.name)
        await asyncio.sleep(3)
        database.export()
        await asyncio.sleep(self.dice.uniform(0, 3))
        database.apply_policy(CLUSTERS, {"singleActive": {"initialCluster": EAST}})

    async def edit_policies(self) -> None:
        for service in self.services:
            cluster = self.dice.choice(CLUSTERS)
            service.apply_policy([cluster], {"whenFull": "Fail"}, suffix="-tuning")
            if service in self.databases:
                close_over = self.dice.choice(["30s", "30 seconds"])
                spec = {"singleActive": {"initialCluster": cluster}, "connections": {"closeOver": close_over}}
                service.apply_policy([cluster], spec)
        await asyncio.sleep(3)

    async def move_the_operators(self) -> None:
        new = self.dice.choice(CLUSTERS)

        async def attempt() -> None:
            await self.mesh.isthmus_async("cluster", "operators", new, "--at", await self.mesh.operator(new), "--yes")

        await eventually_async(f"{new} administers", attempt)
        await asyncio.sleep(3)

    async def fault(self) -> None:
        """Pauses or kills one process, or all gateways. Without its gateways, a cluster is cut off."""
        cluster = self.dice.choice(self.mesh.targets)
        processes = self.dice.choice([["control"], ["federation"], self.mesh.gateways, [self.mesh.sidecar(cluster, "reviews")]])
        self.disturbed.add(cluster)
        seconds = self.dice.uniform(1, 6)
        pauses = self.dice.random() < 0.4
        print(f"     {'pause' if pauses else 'kill'} {' and '.join(processes)} of {cluster} for {seconds:.1f} s")
        if pauses:
            await self.mesh.pause(cluster, processes, seconds)
        else:
            await self.mesh.crash(cluster, processes, seconds)

    async def break_the_shop(self) -> None:
        """Lets all calls of a service fail for long enough that the status has to name it."""
        status = self.dice.choice([500, 429, 404, 403, 0])
        print(f"     with status {status}" if status else "     with a hang")
        if status == 403:
            rule = {"to": [{"operation": {"ports": [str(self.shop.port)]}}]}
            self.mesh.apply(CLUSTERS, "AuthorizationPolicy", self.shop.name, {"action": "DENY", "rules": [rule]})
        else:
            self.shop.broken_status = status
        await asyncio.sleep(NAMED_AFTER + 7)
        self.mesh.delete(CLUSTERS, "AuthorizationPolicy", self.shop.name)
        self.shop.broken_status = None

    async def lose(self, lost: str) -> None:
        self.disturbed.add(lost)
        await self.mesh.isthmus_async("cluster", "kill", lost)
        for database in self.databases:
            if database.primary() == lost:
                to = self.standby_of(database)
                await eventually_async(f"the forced switchover to {to}", lambda: self.switch(database, to, "--force"))

    def standby_of(self, database: Service) -> str:
        return self.dice.choice([cluster for cluster in self.mesh.targets if cluster != database.primary()])

    async def switch(self, database: Service, to: str, *options: str) -> None:
        file = shlex.quote(str(database.primary_file))
        promote = f"echo $ISTHMUS_TO >{file}.new && mv {file}.new {file}"
        await self.mesh.isthmus_async("switchover", f"{database.name}.{NAMESPACE}", "--to", to, "--promote", promote, *options)

    async def until_served(self) -> None:
        """Waits until the clients of all clusters write at the primaries, without any further command."""

        async def is_served(database: Service) -> None:
            servers = await asyncio.gather(*(database.call(cluster, 10) for cluster in CLUSTERS))
            if set(servers) != {database.primary()}:
                raise Failed(f"{servers} answer\n{await self.mesh.isthmus_async('switchover', f'{database.name}.{NAMESPACE}')}")

        for database in self.databases:
            await eventually_async(f"{database.primary()} serves {database.name}", lambda: is_served(database))
        self.disturbed.clear()
