"""Runs commands through redis-py's multi-database client.

Each argument is a region as `NAME,REDIS_ADDRESS,ADMIN_ADDRESS`, the preferred one first. For each command on standard
input, a line says which region has answered, and what; or that there was an error.
"""

import sys

from redis.asyncio.multidb.healthcheck import AbstractHealthCheck, LagAwareHealthCheck
from redis.multidb.client import MultiDBClient
from redis.multidb.config import DatabaseConfig, InitialHealthCheck, MultiDbConfig
from redis.multidb.database import Database

TOLERANCE_MS = 1000


class RegionCheck(AbstractHealthCheck):
    """One check for each region, since the regions of a lab differ in their admin ports."""

    def __init__(self, ports: list[int]) -> None:
        super().__init__(health_check_probes=1)
        self.checks = [LagAwareHealthCheck(rest_api_port=port, lag_aware_tolerance=TOLERANCE_MS) for port in ports]

    async def check_health(self, database: Database, client: object) -> bool:
        return await self.checks[place(database)].check_health(database, client)


def place(database: Database) -> int:
    """Returns the place of a region among the arguments."""
    return round(100 - database.weight)


def main() -> None:
    names, addresses, admins = zip(*(argument.split(",") for argument in sys.argv[1:]))
    databases = [
        DatabaseConfig(
            weight=100 - index,
            from_url=f"redis://{address}",
            client_kwargs={"decode_responses": True},
            health_check_url="http://127.0.0.1",
            grace_period=0.5,
        )
        for index, address in enumerate(addresses)
    ]
    config = MultiDbConfig(
        databases_config=databases,
        health_checks=[RegionCheck([int(admin.split(":")[1]) for admin in admins])],
        health_check_interval=0.2,
        auto_fallback_interval=0.2,
        initial_health_check_policy=InitialHealthCheck.ONE_AVAILABLE,
    )
    client = MultiDBClient(config)
    for line in sys.stdin:
        try:
            reply = client.execute_command(*line.split())
            print(names[place(client.command_executor.active_database)], reply, flush=True)
        except Exception as error:
            print("error", repr(error), flush=True)
    client.close()


main()
