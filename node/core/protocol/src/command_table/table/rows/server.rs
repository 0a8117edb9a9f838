//! The commands for the server and transactions.

rows! { $ server:
    // The server.
    CommandTable "command" -1 [LOADING STALE] [CONNECTION] Server NO_KEYS ORDER_VARIES
        "2.8.13" "O(N), where N is the number of commands" "" "Describes the commands" in shell;
    CommandCount "command|count" 2 [LOADING STALE] [CONNECTION] Server NO_KEYS NO_TIPS
        "2.8.13" "O(1)" "" "Returns the number of commands" in shell;
    CommandDocs "command|docs" -2 [LOADING STALE] [CONNECTION] Server NO_KEYS ORDER_VARIES
        "7.0.0" "O(N), where N is the number of commands" "[command-name]..." "Documents commands" in shell;
    CommandGetkeys "command|getkeys" -4 [LOADING STALE] [CONNECTION] Server NO_KEYS NO_TIPS
        "2.8.13" "O(N), where N is the number of arguments" "command arg..." "Returns the keys of a request" in shell;
    CommandGetkeysandflags "command|getkeysandflags" -4 [LOADING STALE] [CONNECTION] Server NO_KEYS NO_TIPS
        "7.0.0" "O(N), where N is the number of arguments" "command arg..."
        "Returns the keys of a request and what it does with each" in shell;
    CommandHelp "command|help" 2 [LOADING STALE] [CONNECTION] Server NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" in shell;
    CommandInfo "command|info" -2 [LOADING STALE] [CONNECTION] Server NO_KEYS ORDER_VARIES
        "2.8.13" "O(N), where N is the number of commands" "[command-name]..."
        "Returns arity, flags and keys of commands" in shell;
    CommandList "command|list" -2 [LOADING STALE] [CONNECTION] Server NO_KEYS ORDER_VARIES
        "7.0.0" "O(N), where N is the number of commands"
        "[FILTERBY filterby=(MODULE module-name | ACLCAT category | PATTERN pattern:pattern)]"
        "Returns the names of commands" in shell;
    Config "config" -2 [] [] Server NO_KEYS NO_TIPS
        "2.0.0" "Depends on the subcommand" "" "Shows and changes the configuration" => help::container;
    ConfigGet "config|get" -3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "2.0.0" "O(N), where N is the number of parameters" "parameter..."
        "Returns the parameters that match a pattern, and their values" in shell;
    ConfigHelp "config|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    ConfigResetstat "config|resetstat" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "2.0.0" "O(1)" "" "Sets the statistics of INFO to zero" in shell;
    ConfigRewrite "config|rewrite" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "2.8.0" "O(1)" "" "Refused: edit the file instead" in shell;
    ConfigSet "config|set" -4 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_ALL_OK
        "2.0.0" "O(N), where N is the number of parameters" "parameter_value=(parameter value)..."
        "Changes parameters of the running server" in shell;
    Dbsize "dbsize" 1 [READONLY FAST ALL_KEYS] [KEYSPACE] Server NO_KEYS SHARDS_SUM
        "1.0.0" "O(1)" "" "Returns the number of keys of the node" => keyspace_wide::dbsize;
    Debug "debug" -2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "1.0.0" "Depends on the subcommand" "" "Provides commands for tests of the server" => help::container;
    DebugHelp "debug|help" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    DebugObject "debug|object" 3 [ADMIN NOSCRIPT LOADING STALE] [] Server LOOK_SECOND NO_TIPS
        "1.0.0" "O(1)" "key:key" "Describes how a key is stored, its stamp included" in shell;
    DebugSetActiveExpire "debug|set-active-expire" 3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "2.8.0" "O(1)" "enabled:integer" "Sets whether expired keys that are not read are searched for" in shell;
    DebugSleep "debug|sleep" 3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "2.6.0" "O(1)" "seconds:double" "Delays the reply" in shell;
    Flushall "flushall" -1 [WRITE ALL_KEYS] [KEYSPACE DANGEROUS] Server NO_KEYS SHARDS_ALL_OK
        "1.0.0" "O(N), where N is the number of keys of the node" "[async=(ASYNC | SYNC)]" "Deletes all keys"
        => keyspace_wide::flushall;
    Flushdb "flushdb" -1 [WRITE ALL_KEYS] [KEYSPACE DANGEROUS] Server NO_KEYS SHARDS_ALL_OK
        "1.0.0" "O(N), where N is the number of keys of the node" "[async=(ASYNC | SYNC)]"
        "Deletes all keys of the database" => keyspace_wide::flushdb;
    Info "info" -1 [LOADING STALE] [DANGEROUS] Server NO_KEYS SHARDS_SPECIAL
        "1.0.0" "O(1)" "[section]..." "Describes the state of the server" in shell;
    Latency "latency" -2 [] [] Server NO_KEYS NO_TIPS
        "2.8.13" "Depends on the subcommand" "" "Shows latency events" => help::container;
    LatencyDoctor "latency|doctor" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_SPECIAL
        "2.8.13" "O(1)" "" "Explains the latency events" in shell;
    LatencyGraph "latency|graph" 3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_SPECIAL
        "2.8.13" "O(1)" "event" "Draws the history of an event" in shell;
    LatencyHelp "latency|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "2.8.13" "O(1)" "" "Prints this help" => help::help;
    LatencyHistogram "latency|histogram" -2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_SPECIAL
        "7.0.0" "O(N), where N is the number of commands" "[command]..." "Returns how long commands took, cumulated"
        in shell;
    LatencyHistory "latency|history" 3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_SPECIAL
        "2.8.13" "O(1)" "event" "Returns when an event happened and how long it took" in shell;
    LatencyLatest "latency|latest" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_SPECIAL
        "2.8.13" "O(1)" "" "Returns the latest occurrence of each event" in shell;
    LatencyReset "latency|reset" -2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NODES_ALL_OK
        "2.8.13" "O(1)" "[event]..." "Deletes the history of events" in shell;
    Lolwut "lolwut" -1 [READONLY FAST] [] Server NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "[VERSION version:integer]" "Shows the version, and something to look at" in shell;
    Memory "memory" -2 [] [] Server NO_KEYS NO_TIPS
        "4.0.0" "Depends on the subcommand" "" "Shows memory usage" => help::container;
    MemoryDoctor "memory|doctor" 2 [] [] Server NO_KEYS SHARDS_SPECIAL
        "4.0.0" "O(1)" "" "Explains problems with memory" in shell;
    MemoryHelp "memory|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "4.0.0" "O(1)" "" "Prints this help" => help::help;
    MemoryMallocStats "memory|malloc-stats" 2 [] [] Server NO_KEYS SHARDS_SPECIAL
        "4.0.0" "Depends on the allocator" "" "Returns the statistics of the allocator" in shell;
    MemoryPurge "memory|purge" 2 [] [] Server NO_KEYS SHARDS_ALL_OK
        "4.0.0" "Depends on the allocator" "" "Asks the allocator to release memory" in shell;
    MemoryStats "memory|stats" 2 [] [] Server NO_KEYS SHARDS_SPECIAL
        "4.0.0" "O(1)" "" "Returns details of the memory usage" in shell;
    MemoryUsage "memory|usage" -3 [READONLY] [] Server LOOK_SECOND NO_TIPS
        "4.0.0" "O(1)" "key:key [SAMPLES count:integer]" "Returns the bytes that a key and its value take"
        => object::memory_usage;
    Module "module" -2 [] [] Server NO_KEYS NO_TIPS
        "4.0.0" "Depends on the subcommand" "" "Shows that there are no modules" => help::container;
    ModuleHelp "module|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    ModuleList "module|list" 2 [ADMIN NOSCRIPT] [] Server NO_KEYS ORDER_VARIES
        "4.0.0" "O(1)" "" "Returns an empty list" in shell;
    Monitor "monitor" 1 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "1.0.0" "O(1), and a line for each later command" "" "Shows all commands as they are executed" in shell;
    Failover "failover" -1 [ADMIN NOSCRIPT STALE] [] Server NO_KEYS NO_TIPS
        "6.2.0" "O(1)" "[option]..." "Refused: `meridian cluster` manages replicas" in shell;
    Psync "psync" -3 [ADMIN NOSCRIPT NO_ASYNC_LOADING NO_MULTI] [] Server NO_KEYS NO_TIPS
        "2.8.0" "O(1)" "replicationid offset:integer" "Refused: `meridian cluster` manages replicas" in shell;
    Replconf "replconf" -1 [ADMIN NOSCRIPT LOADING STALE ALLOW_BUSY] [] Server NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "[option]..." "Prepares a backup by `redis-cli --rdb`" in shell;
    Replicaof "replicaof" 3 [ADMIN NOSCRIPT STALE NO_ASYNC_LOADING] [] Server NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "host port" "Refused: `meridian cluster` manages replicas" in shell;
    Slaveof "slaveof" 3 [ADMIN NOSCRIPT STALE NO_ASYNC_LOADING] [] Server NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "host port" "Refused: `meridian cluster` manages replicas" in shell;
    Sync "sync" 1 [ADMIN NOSCRIPT NO_ASYNC_LOADING NO_MULTI] [] Server NO_KEYS NO_TIPS
        "1.0.0" "O(N) for N keys" "" "Sends a backup to `redis-cli --rdb`" in shell;
    Role "role" 1 [NOSCRIPT LOADING STALE FAST] [ADMIN DANGEROUS] Server NO_KEYS NO_TIPS
        "2.8.12" "O(1)" "" "Returns whether the node is a primary or a replica, and its replicas or primary" in shell;
    Bgsave "bgsave" -1 [ADMIN NOSCRIPT NO_ASYNC_LOADING] [] Server NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "[SCHEDULE]" "Begins to write a snapshot" in shell;
    Lastsave "lastsave" 1 [LOADING STALE FAST] [ADMIN DANGEROUS] Server NO_KEYS VARIES
        "1.0.0" "O(1)" "" "Returns when the last snapshot was saved" in shell;
    Save "save" 1 [ADMIN NOSCRIPT NO_ASYNC_LOADING NO_MULTI] [] Server NO_KEYS NO_TIPS
        "1.0.0" "O(N), where N is the number of keys" "" "Writes a snapshot, and waits for its end" in shell;
    Shutdown "shutdown" -1 [ADMIN NOSCRIPT LOADING STALE NO_MULTI ALLOW_BUSY] [] Server NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "[save=(NOSAVE | SAVE)] [NOW] [FORCE] [ABORT]" "Stops the server" in shell;
    Slowlog "slowlog" -2 [] [] Server NO_KEYS NO_TIPS
        "2.2.12" "Depends on the subcommand" "" "Shows slow commands" => help::container;
    SlowlogGet "slowlog|get" -2 [ADMIN LOADING STALE] [] Server NO_KEYS NODES_VARY
        "2.2.12" "O(N), where N is the number of entries" "[count:integer]" "Returns the latest entries" in shell;
    SlowlogHelp "slowlog|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.2.0" "O(1)" "" "Prints this help" => help::help;
    SlowlogLen "slowlog|len" 2 [ADMIN LOADING STALE] [] Server NO_KEYS NODES_SUM
        "2.2.12" "O(1)" "" "Returns the number of entries" in shell;
    SlowlogReset "slowlog|reset" 2 [ADMIN LOADING STALE] [] Server NO_KEYS NODES_ALL_OK
        "2.2.12" "O(N), where N is the number of entries" "" "Deletes all entries" in shell;
    Swapdb "swapdb" 3 [WRITE FAST ALL_KEYS] [KEYSPACE DANGEROUS] Server NO_KEYS NO_TIPS
        "4.0.0" "O(N), where N is the number of keys in both databases" "index1:integer index2:integer"
        "Exchanges the keys of two databases" in shell;
    Time "time" 1 [LOADING STALE FAST] [] Server NO_KEYS VARIES
        "2.6.0" "O(1)" "" "Returns the time of the server" in shell;
    Waitaof "waitaof" 4 [NOSCRIPT] [CONNECTION] Generic NO_KEYS SHARDS_MIN
        "7.2.0" "O(1)" "numlocal:integer numreplicas:integer timeout:integer"
        "Replies that no node has written an append-only file" in shell;

    // Transactions.
    Discard "discard" 1 [NOSCRIPT LOADING STALE FAST ALLOW_BUSY] [TRANSACTION] Transactions NO_KEYS NO_TIPS
        "2.0.0" "O(N), where N is the number of queued commands" "" "Discards the queued commands of a transaction"
        in shell;
    Exec "exec" 1 [NOSCRIPT LOADING STALE SKIP_SLOWLOG] [TRANSACTION] Transactions NO_KEYS NO_TIPS
        "1.2.0" "Depends on the queued commands" "" "Executes the queued commands of a transaction" in shell;
    Multi "multi" 1 [NOSCRIPT LOADING STALE FAST ALLOW_BUSY] [TRANSACTION] Transactions NO_KEYS NO_TIPS
        "1.2.0" "O(1)" "" "Begins a transaction" in shell;
    Unwatch "unwatch" 1 [NOSCRIPT LOADING STALE FAST ALLOW_BUSY] [TRANSACTION] Transactions NO_KEYS NO_TIPS
        "2.2.0" "O(N), where N is the number of watched keys" "" "Stops watching all keys" in shell;
    Watch "watch" -2 [NOSCRIPT LOADING STALE FAST ALLOW_BUSY] [TRANSACTION] Transactions LOOK_ALL NO_TIPS
        "2.2.0" "O(N), where N is the number of keys" "key:key..."
        "Cancels the next transaction if one of the keys changes before it" in shell;
}
