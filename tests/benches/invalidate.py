"""Measures `meridian invalidate` in two linked regions, beside pg_recvlogical.

    python3 tests/benches/invalidate.py PROGRAM POSTGRES_URL

It needs redis-py, psql, pg_recvlogical, and a scratch database with `wal_level = logical`.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

import redis

ROWS = 1_000_000
PIPES = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}


def quantiles(seconds: list[float]) -> str:
    return f"median {statistics.median(seconds) * 1e3:.2f} ms, p99 {statistics.quantiles(seconds, n=100)[98] * 1e3:.2f} ms"


def measure(client: redis.Redis, sql: Callable[[str], str], url: str, pid: int) -> None:
    delays = []
    for number in range(1, 501):
        client.set(f"row:-{number}", "old")
        start = time.perf_counter()
        sql(f"INSERT INTO bench VALUES (-{number})")
        while client.exists(f"row:-{number}"):
            pass
        delays.append(time.perf_counter() - start)
        time.sleep(0.01)
    print("from the statement to the miss:", quantiles(delays))

    sql("SELECT pg_create_logical_replication_slot('bench_peer', 'pgoutput')")
    client.set(f"row:{ROWS}", "old")
    end = sql(f"INSERT INTO bench SELECT generate_series(1, {ROWS}); SELECT pg_current_wal_lsn()")
    start, delays = time.perf_counter(), []
    while True:
        asked = time.perf_counter()
        if not client.exists(f"row:{ROWS}"):
            break
        delays.append(time.perf_counter() - asked)
        time.sleep(0.002)
    print(f"one transaction: {ROWS / (time.perf_counter() - start):,.0f} rows/s; reads meanwhile:", quantiles(delays))
    with open(f"/proc/{pid}/status") as status:
        print("peak memory:", *next(line for line in status if line.startswith("VmHWM")).split()[1:])

    time.sleep(5)
    start = time.perf_counter()
    options = ["-oproto_version=1", "-opublication_names=bench", "--fsync-interval=0", "--file=/dev/null"]
    subprocess.run(["pg_recvlogical", "-d", url, "-S", "bench_peer", "--start", f"--endpos={end}", *options], check=True)
    print(f"pg_recvlogical: {ROWS / (time.perf_counter() - start):,.0f} rows/s")
    time.sleep(1)
    sql("SELECT pg_drop_replication_slot('bench_peer')")


def main() -> None:
    program, url = sys.argv[1:]
    layout = ["--regions=a,b", "--primaries=1", "--replicas=0", "--gateways=embedded", "--prefix=row:,reach=deletes"]
    with (
        tempfile.TemporaryDirectory() as folder,
        subprocess.Popen([program, "lab", "--json", "--until-stdin-closes", "--dir", folder, *layout], **PIPES) as lab,
        subprocess.Popen(["psql", "-XqtA", url], **PIPES) as psql,
    ):
        def sql(statements: str) -> str:
            print(f"{statements};\n\\echo END", file=psql.stdin, flush=True)
            return "".join(iter(psql.stdout.readline, "END\n")).strip()

        nodes = [region["nodes"][0]["addr"] for region in json.loads(lab.stdout.readline())["regions"]]
        sql("CREATE TABLE bench (id int PRIMARY KEY)")
        command = [program, "invalidate", url, "--name=bench", *(f"--to={node}" for node in nodes)]
        with subprocess.Popen([*command, "--key=bench=row:{id}", "--until-stdin-closes"], **PIPES) as follower:
            # The first start ends all keys of the rule.
            time.sleep(5)
            measure(redis.Redis.from_url(f"redis://{nodes[0]}"), sql, url, follower.pid)
        time.sleep(1)
        subprocess.run([*command, "--remove"], check=True)
        sql("DROP TABLE bench")


main()
