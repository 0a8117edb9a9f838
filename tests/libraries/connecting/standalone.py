"""Uses a proxy port with Valkey GLIDE and with the cache of redis-py, and a Unix socket with redis-py."""

import sys
import time

import redis
from glide_sync import GlideClient, GlideClientConfiguration, NodeAddress
from redis.cache import CacheConfig


def main() -> None:
    (host, port), socket = sys.argv[1].split(":"), sys.argv[2]
    glide = GlideClient.create(GlideClientConfiguration([NodeAddress(host, int(port))], request_timeout=10_000))
    local = redis.Redis(unix_socket_path=socket)
    caching = redis.Redis(host, int(port), protocol=3, cache_config=CacheConfig())
    # These keys are in different shards.
    for key in ["a", "b"]:
        for value in [b"1", b"2", b"3"]:
            glide.set(key, value)
            assert local.get(key) == value
            deadline = time.monotonic() + 30
            while caching.get(key) != value:
                assert time.monotonic() < deadline, f"the cache keeps an old value of {key}"
    assert caching.get_cache().size > 0
    assert local.mget("a", "b") == [b"3", b"3"]


main()
