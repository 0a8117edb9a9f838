"""Runs each line of standard input as a command, at the server that the Sentinels in the arguments name to redis-py."""

import sys

from redis.sentinel import Sentinel


def main() -> None:
    places = [(host, int(port)) for host, port in (argument.split(":") for argument in sys.argv[1:])]
    sentinel = Sentinel(places, min_other_sentinels=len(places) // 2, socket_timeout=5)
    client = sentinel.master_for("mymaster", decode_responses=True, socket_timeout=5)
    for line in sys.stdin:
        try:
            print(client.execute_command(*line.split()), flush=True)
        except Exception as error:
            print("error", repr(error), flush=True)


main()
