//! The commands for the cluster, hot keys, fills and the other regions.

rows! { $ regions:
    // The cluster of this region.
    Asking "asking" 1 [FAST] [CONNECTION] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Announces a request that was redirected by ASK" in shell;
    Cluster "cluster" -2 [] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "Depends on the subcommand" "" "Shows the cluster of this region" => help::container;
    ClusterAddslots "cluster|addslots" -3 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "slot:integer..." "Refused: `meridian cluster create` gives slots to nodes" in shell;
    ClusterAddslotsrange "cluster|addslotsrange" -4 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "7.0.0" "O(1)" "range=(start-slot:integer end-slot:integer)..."
        "Refused: `meridian cluster create` gives slots to nodes" in shell;
    ClusterBumpepoch "cluster|bumpepoch" 2 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(1)" "" "Refused: the epoch counts the changes of the map" in shell;
    ClusterCountFailureReports "cluster|count-failure-reports" 3 [ADMIN STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of reports" "node-id" "Returns how many nodes suspect a node" in shell;
    ClusterCountkeysinslot "cluster|countkeysinslot" 3 [STALE] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "slot:integer" "Returns the number of keys in a slot" in shell;
    ClusterDelslots "cluster|delslots" -3 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "slot:integer..." "Refused: `meridian cluster rebalance` moves slots" in shell;
    ClusterDelslotsrange "cluster|delslotsrange" -4 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "7.0.0" "O(1)" "range=(start-slot:integer end-slot:integer)..."
        "Refused: `meridian cluster rebalance` moves slots" in shell;
    ClusterFailover "cluster|failover" -2 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "[options=(FORCE | TAKEOVER)]" "Makes this replica the primary; both options are refused" in shell;
    ClusterFlushslots "cluster|flushslots" 2 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Refused: `meridian cluster rebalance` moves slots" in shell;
    ClusterForget "cluster|forget" 3 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "node-id" "Refused: `meridian cluster remove-node` removes a node" in shell;
    ClusterGetkeysinslot "cluster|getkeysinslot" 4 [STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of keys asked for" "slot:integer count:integer" "Returns keys of a slot"
        in shell;
    ClusterHelp "cluster|help" 2 [LOADING STALE] [] Cluster NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    ClusterInfo "cluster|info" 2 [STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(1)" "" "Describes the state of the cluster" in shell;
    ClusterKeyslot "cluster|keyslot" 3 [STALE] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(N), where N is the length of the key" "key" "Returns the slot of a key" in shell;
    ClusterLinks "cluster|links" 2 [STALE] [] Cluster NO_KEYS VARIES
        "7.0.0" "O(N), where N is the number of nodes" "" "Returns the connections to other nodes" in shell;
    ClusterMeet "cluster|meet" -4 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "ip port:integer [cluster-bus-port:integer]"
        "Refused: `meridian cluster add-node` adds a node" in shell;
    ClusterMyid "cluster|myid" 2 [LOADING STALE] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Returns the id of this node" in shell;
    ClusterMyshardid "cluster|myshardid" 2 [LOADING STALE] [] Cluster NO_KEYS VARIES
        "7.2.0" "O(1)" "" "Returns the id of this node's shard" in shell;
    ClusterNodes "cluster|nodes" 2 [LOADING STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of nodes" "" "Returns the nodes, one line for each" in shell;
    ClusterReplicas "cluster|replicas" 3 [ADMIN STALE] [] Cluster NO_KEYS VARIES
        "5.0.0" "O(N), where N is the number of replicas" "node-id" "Returns the replicas of a node" in shell;
    ClusterReplicate "cluster|replicate" 3 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "node-id" "Refused: `meridian cluster add-node` assigns replicas to primaries" in shell;
    ClusterReset "cluster|reset" -2 [ADMIN NOSCRIPT STALE] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "[hard_soft=(HARD | SOFT)]" "Refused: `meridian cluster remove-node` removes a node" in shell;
    ClusterSaveconfig "cluster|saveconfig" 2 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Refused: the map is on disk before it takes effect" in shell;
    ClusterSetConfigEpoch "cluster|set-config-epoch" 3 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "config-epoch:integer" "Refused: the epoch counts the changes of the map" in shell;
    ClusterSetslot "cluster|setslot" -4 [ADMIN STALE NO_ASYNC_LOADING] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "slot:integer subcommand=(IMPORTING node-id | MIGRATING node-id | NODE node-id | STABLE)"
        "Refused: `meridian cluster rebalance` moves slots" in shell;
    ClusterShards "cluster|shards" 2 [LOADING STALE] [] Cluster NO_KEYS VARIES
        "7.0.0" "O(N), where N is the number of nodes" "" "Returns the shards with their slots and nodes" in shell;
    ClusterSlaves "cluster|slaves" 3 [ADMIN STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of replicas" "node-id" "The former name of CLUSTER REPLICAS" in shell;
    ClusterSlots "cluster|slots" 2 [LOADING STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of nodes" "" "Returns the runs of slots with their nodes" in shell;
    Readonly "readonly" 1 [LOADING STALE FAST] [CONNECTION] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Lets this connection read from a replica" in shell;
    Readwrite "readwrite" 1 [LOADING STALE FAST] [CONNECTION] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Ends the mode that READONLY began" in shell;

    // The other regions.
    Hotkeys "hotkeys" -2 [] [] Server NO_KEYS NO_TIPS
        "8.6.0" "Depends on the subcommand" "" "Reports the keys that are used most" => help::container;
    HotkeysGet "hotkeys|get" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS VARIES
        "8.6.0" "O(1)" "" "Returns the keys with the most requests to this node in the last second" in shell;
    HotkeysHelp "hotkeys|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "8.6.0" "O(1)" "" "Prints this help" => help::help;
    HotkeysReset "hotkeys|reset" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "8.6.0" "O(1)" "" "Forgets the requests that were counted so far" in shell;

    Cache "cache" -2 [] [] Cache NO_KEYS NO_TIPS
        "0.2.0" "Depends on the subcommand" "" "Reads through the cache, with one filler and no old rows"
        => help::container;
    CacheGet "cache|get" -3 [WRITE FAST] [STRING] Cache MODIFY_SECOND VARIES
        "0.2.0" "O(1)" "key:key [WAIT wait-ms:integer] [TIMEOUT timeout-ms:integer] [BETA factor:double]"
        "Returns hit, stale or miss, the value, and a token if the caller has to fill the key" in shell;
    CacheHelp "cache|help" 2 [LOADING STALE] [] Cache NO_KEYS NO_TIPS
        "0.2.0" "O(1)" "" "Prints this help" => help::help;
    CacheKeys "cache|keys" 4 [READONLY] [KEYSPACE] Cache NO_KEYS VARIES
        "0.4.0" "O(N), where N is the number of keys in the slot" "slot:integer count:integer"
        "Lists the keys of a slot, also fills that GET does not see" in shell;
    CacheLargest "cache|largest" -2 [READONLY ADMIN ALL_KEYS] [] Cache NO_KEYS SHARDS_VARY
        "0.2.0" "O(N), where N is the number of keys over 2 KiB" "[count:integer]"
        "Returns the keys of this node that take most memory" => keyspace_wide::largest;
    CacheMget "cache|mget" -4 [WRITE MOVABLEKEYS] [STRING] Cache RUN VARIES
        "0.2.0" "O(N), where N is the number of keys"
        "numkeys:integer key:key... [WAIT wait-ms:integer] [TIMEOUT timeout-ms:integer] [BETA factor:double]"
        "Returns what CACHE GET does for each key" in shell;
    CacheMset "cache|mset" -6 [WRITE DENYOOM MOVABLEKEYS] [STRING] Cache MERGE_COUNTED NO_TIPS
        "0.2.0" "O(N), where N is the number of keys"
        "numkeys:integer key:key... fill=(token value)... [expiration=(EX seconds:integer | PX milliseconds:integer \
         | EXAT unix-time-seconds:unix-time | PXAT unix-time-milliseconds:unix-time)] [STALE stale-ms:integer]"
        "Fills several keys, each unless it has changed since its token was issued" => cache::mset;
    CacheRelease "cache|release" 4 [WRITE FAST] [STRING] Cache MERGE_SECOND NO_TIPS
        "0.2.0" "O(1)" "key:key token" "Gives a token back, so that another reader fills the key" => cache::release;
    CacheSet "cache|set" -5 [WRITE DENYOOM] [STRING] Cache MERGE_SECOND NO_TIPS
        "0.2.0" "O(1)"
        "key:key token value [expiration=(EX seconds:integer | PX milliseconds:integer | EXAT \
         unix-time-seconds:unix-time | PXAT unix-time-milliseconds:unix-time)] [STALE stale-ms:integer]"
        "Fills a key, unless it has changed since the token was issued" => cache::set;
    CacheSetnull "cache|setnull" -4 [WRITE DENYOOM] [STRING] Cache MERGE_SECOND NO_TIPS
        "0.2.0" "O(1)"
        "key:key token [expiration=(EX seconds:integer | PX milliseconds:integer | EXAT unix-time-seconds:unix-time \
         | PXAT unix-time-milliseconds:unix-time)] [STALE stale-ms:integer]"
        "Notes that there is no row for a key, unless it has changed since the token was issued" => cache::setnull;

    Region "region" -2 [] [] Region NO_KEYS NO_TIPS
        "0.1.0" "Depends on the subcommand" "" "Manages the links to other regions" => help::container;
    RegionAdd "region|add" -4 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.1.0" "O(1)" "name id:integer [address ...]"
        "Links this region to another one, whose gateways are at these addresses" in shell;
    RegionAwait "region|await" 4 [NOSCRIPT] [CONNECTION] Region NO_KEYS NO_TIPS
        "0.1.0" "O(1)" "token timeout:integer"
        "Waits until this region has seen all writes that a token from another region covers" in shell;
    RegionConfirm "region|confirm" 5 [NOSCRIPT] [CONNECTION] Region NO_KEYS VARIES
        "0.3.0" "O(1)" "what=(REPLICAS | REGIONS | REGION | TOKEN | STAMP) argument timeout:integer"
        "Waits like WAIT, REGION WAIT or REGION AWAIT, but only for the slots of this node, and names these" in shell;
    RegionConflicts "region|conflicts" -2 [LOADING STALE] [DANGEROUS] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of entries" "[what=(count:integer | RESET)]"
        "Returns the latest writes that lost against a concurrent write, or deletes that list" in shell;
    RegionDigest "region|digest" -6 [READONLY ADMIN NO_MULTI] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of keys in the slots, some thousand at a time"
        "first-slot:integer last-slot:integer at-ms:integer cursor:integer [parts=(SPAN slots:integer | BUCKETS \
         buckets:integer)]"
        "Returns digests of slots of this node, for a comparison with another region" in shell;
    RegionFetch "region|fetch" 3 [READONLY ADMIN] [] Region READ_SECOND NO_TIPS
        "0.1.0" "O(1)" "key:key" "Returns the record of a key: its stamp, its state, its expiry and its value" in shell;
    RegionHelp "region|help" 2 [LOADING STALE] [] Region NO_KEYS NO_TIPS
        "0.1.0" "O(1)" "" "Prints this help" => help::help;
    RegionHome "region|home" -4 [ADMIN NOSCRIPT NO_MULTI] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.4.0" "O(1)" "prefix region [DB index:integer] [force=(FORCE)]"
        "Moves the home of the keys with a prefix to another region" in shell;
    RegionHomes "region|homes" 2 [LOADING STALE] [] Region NO_KEYS VARIES
        "0.4.0" "O(N), where N is the number of rules" "" "Lists the rules that name a home, with their states" in shell;
    RegionLag "region|lag" -2 [LOADING STALE] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of regions" "[region]" "Returns how far this region lags behind others"
        in shell;
    RegionLimit "region|limit" 4 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.2.0" "O(1)" "name bytes-per-second:integer" "Limits the rate at which this region sends to another one"
        in shell;
    RegionMerge "region|merge" -5 [WRITE ADMIN NO_MULTI] [] Region MERGE_SECOND NO_TIPS
        "0.1.0" "O(1)"
        "key:key stamp state=(TOMBSTONE | EVICTED | COLLECTION region-id:integer | held=(VALUE value \
         [PXAT unix-time-milliseconds:unix-time] [LIFE life] [COUNTER] [SEEN stamps]))"
        "Merges a record as if another region had sent it" in shell;
    RegionPause "region|pause" -3 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.2.0" "O(1)" "name [by]" "Pauses the links to a region, which remains a member" in shell;
    RegionReleased "region|released" -2 [ADMIN NOSCRIPT NO_MULTI] [] Region NO_KEYS VARIES
        "0.4.0" "O(1)" "[move=(prefix term:integer [DB index:integer])]"
        "Returns a token once this node follows a move of a home, or without one, once it may be a home" in shell;
    RegionRemove "region|remove" 3 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.1.0" "O(1)" "name" "Removes a region for good; if it returns, it counts as a new one" in shell;
    RegionRestamp "region|restamp" -2 [ADMIN NOSCRIPT NO_MULTI] [DANGEROUS] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of keys in slots that hold stamps of the future" "[dryrun=(DRYRUN)]"
        "Gives new stamps to records whose stamps lie in the future, or counts them" in shell;
    RegionResume "region|resume" 3 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.2.0" "O(1)" "name" "Resumes paused links" in shell;
    RegionRows "region|rows" -6 [READONLY ADMIN NO_MULTI] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of keys in the slot, some thousand at a time"
        "slot:integer cursor:integer buckets:integer bucket:integer..."
        "Returns everything but the values of the keys in some buckets of a slot" in shell;
    RegionSet "region|set" -4 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.4.0" "O(N), where N is the number of parameters" "data=(parameter value)..."
        "Changes parameters on all nodes of this region, for good" in shell;
    RegionSettings "region|settings" 2 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.4.0" "O(N), where N is the number of parameters" "" "Returns the parameters that are set for this region" in shell;
    RegionStatus "region|status" 2 [LOADING STALE] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of regions" "" "Describes the links to other regions" in shell;
    RegionToken "region|token" 2 [] [CONNECTION] Region NO_KEYS VARIES
        "0.1.0" "O(1)" "" "Returns a token that covers the earlier writes of this node" in shell;
    RegionUnset "region|unset" -3 [ADMIN NOSCRIPT LOADING STALE] [DANGEROUS] Region NO_KEYS NO_TIPS
        "0.4.0" "O(N), where N is the number of parameters" "parameter..."
        "Lets each node of this region use its own values of parameters again" in shell;
    RegionVersion "region|version" 3 [READONLY FAST] [] Region LOOK_SECOND NO_TIPS
        "0.2.0" "O(1)" "key:key" "Returns the version of a key, for REGION WATCH; null if the key does not exist"
        in shell;
    RegionWait "region|wait" 4 [NOSCRIPT] [CONNECTION] Region NO_KEYS NO_TIPS
        "0.1.0" "O(1)" "numregions:integer timeout:integer"
        "Waits until this many regions have the earlier writes of this node" in shell;
    RegionWatch "region|watch" 4 [NOSCRIPT FAST NO_MULTI] [] Region LOOK_SECOND NO_TIPS
        "0.2.0" "O(1)" "key:key version"
        "Cancels the next transaction if a key no longer has this version; an empty one stands for no key" in shell;
}
