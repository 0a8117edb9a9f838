//! The commands for keys of any type.

rows! { $ keys:
    Copy "copy" -3 [WRITE DENYOOM] [KEYSPACE] Generic DUPLICATE NO_TIPS
        "6.2.0" "O(1)" "source:key destination:key [DB destination-db:integer] [REPLACE]"
        "Copies the value of a key to another key" hot => rename::copy;
    Del "del" -2 [WRITE] [KEYSPACE] Generic REMOVE_ALL SPLIT_SUM
        "1.0.0" "O(N), where N is the number of keys" "key:key..." "Deletes keys" hot => key::del;
    Dump "dump" 2 [READONLY] [KEYSPACE] Generic READ VARIES
        "2.6.0" "O(N), where N is the size of the value" "key:key"
        "Returns the value of a key in the serialized form of Redis" => dump::dump;
    Exists "exists" -2 [READONLY FAST] [KEYSPACE] Generic LOOK_ALL SPLIT_SUM
        "1.0.0" "O(N), where N is the number of keys" "key:key..." "Returns how many of the keys exist"
        hot => key::exists;
    Expire "expire" -3 [WRITE FAST] [KEYSPACE] Generic PATCH NO_TIPS
        "1.0.0" "O(1)" "key:key seconds:integer [condition=(NX | XX | GT | LT)]"
        "Sets the time to live of a key, in seconds" hot => expire::expire;
    Expireat "expireat" -3 [WRITE FAST] [KEYSPACE] Generic PATCH NO_TIPS
        "1.2.0" "O(1)" "key:key unix-time-seconds:unix-time [condition=(NX | XX | GT | LT)]"
        "Sets the expiry of a key, as a Unix time in seconds" hot => expire::expireat;
    Expiretime "expiretime" 2 [READONLY FAST] [KEYSPACE] Generic READ NO_TIPS
        "7.0.0" "O(1)" "key:key" "Returns the expiry of a key, as a Unix time in seconds" hot => ttl::expiretime;
    Keys "keys" 2 [READONLY ALL_KEYS] [KEYSPACE DANGEROUS] Generic NO_KEYS SHARDS_ORDER_VARIES
        "1.0.0" "O(N), where N is the number of keys of the node" "pattern:pattern"
        "Returns all keys that match a pattern" => scan::keys;
    Move "move" 3 [WRITE FAST] [KEYSPACE] Generic MODIFY NO_TIPS
        "1.0.0" "O(1)" "key:key db:integer" "Moves a key to another database" => rename::move_to;
    Object "object" -2 [] [] Generic NO_KEYS NO_TIPS
        "2.2.3" "Depends on the subcommand" "" "Shows how a key is stored" => help::container;
    ObjectEncoding "object|encoding" 3 [READONLY] [KEYSPACE] Generic LOOK_SECOND VARIES
        "2.2.3" "O(1)" "key:key" "Returns the form in which the value of a key is stored" => object::encoding;
    ObjectFreq "object|freq" 3 [READONLY] [KEYSPACE] Generic LOOK_SECOND VARIES
        "4.0.0" "O(1)" "key:key" "Returns how often a key is used, on a logarithmic scale" => object::freq;
    ObjectHelp "object|help" 2 [LOADING STALE] [KEYSPACE] Generic NO_KEYS NO_TIPS
        "6.2.0" "O(1)" "" "Prints this help" => help::help;
    ObjectIdletime "object|idletime" 3 [READONLY] [KEYSPACE] Generic LOOK_SECOND VARIES
        "2.2.3" "O(1)" "key:key" "Returns the seconds since a key was last used" => object::idletime;
    ObjectRefcount "object|refcount" 3 [READONLY] [KEYSPACE] Generic LOOK_SECOND VARIES
        "2.2.3" "O(1)" "key:key" "Returns the number of references to the value of a key" => object::refcount;
    Persist "persist" 2 [WRITE FAST] [KEYSPACE] Generic PATCH NO_TIPS
        "2.2.0" "O(1)" "key:key" "Removes the expiry of a key" hot => ttl::persist;
    Pexpire "pexpire" -3 [WRITE FAST] [KEYSPACE] Generic PATCH NO_TIPS
        "2.6.0" "O(1)" "key:key milliseconds:integer [condition=(NX | XX | GT | LT)]"
        "Sets the time to live of a key, in milliseconds" hot => expire::pexpire;
    Pexpireat "pexpireat" -3 [WRITE FAST] [KEYSPACE] Generic PATCH NO_TIPS
        "2.6.0" "O(1)" "key:key unix-time-milliseconds:unix-time [condition=(NX | XX | GT | LT)]"
        "Sets the expiry of a key, as a Unix time in milliseconds" hot => expire::pexpireat;
    Pexpiretime "pexpiretime" 2 [READONLY FAST] [KEYSPACE] Generic READ NO_TIPS
        "7.0.0" "O(1)" "key:key" "Returns the expiry of a key, as a Unix time in milliseconds" hot => ttl::pexpiretime;
    Pttl "pttl" 2 [READONLY FAST] [KEYSPACE] Generic READ VARIES
        "2.6.0" "O(1)" "key:key" "Returns the time that a key has left to live, in milliseconds" hot => ttl::pttl;
    Randomkey "randomkey" 1 [READONLY ALL_KEYS RANDOM] [KEYSPACE] Generic NO_KEYS SHARDS_VARY
        "1.0.0" "O(1)" "" "Returns a random key" => keyspace_wide::randomkey;
    Rename "rename" 3 [WRITE] [KEYSPACE] Generic MOVE NO_TIPS
        "1.0.0" "O(1)" "key:key newkey:key" "Renames a key, and overwrites the key with the new name"
        hot => rename::rename;
    Renamenx "renamenx" 3 [WRITE FAST] [KEYSPACE] Generic MOVE_NEW NO_TIPS
        "1.0.0" "O(1)" "key:key newkey:key" "Renames a key if no key has the new name" hot => rename::renamenx;
    Restore "restore" -4 [WRITE DENYOOM] [KEYSPACE DANGEROUS] Generic PUT NO_TIPS
        "2.6.0" "O(N*log(N)), where N is the number of members"
        "key:key ttl:integer serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds:integer] [FREQ frequency:integer]"
        "Creates a key from the serialized form of a value" => dump::restore;
    Scan "scan" -2 [READONLY ALL_KEYS] [KEYSPACE] Generic NO_KEYS SCAN_TIPS
        "2.8.0" "O(1) for each call, O(N) for all N keys of the node"
        "cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [TYPE type]" "Returns the keys, some at a time"
        => scan::scan;
    Sort "sort" -2 [WRITE DENYOOM MOVABLEKEYS PATTERNS] [SET SORTEDSET LIST DANGEROUS] Generic SORT NO_TIPS
        "1.0.0" "O(N log N) for N elements"
        "key:key [BY by-pattern:pattern] [LIMIT offset_count=(offset:integer count:integer)] [GET \
            get-pattern:pattern]... [order=(ASC | DESC)] [ALPHA] [STORE destination:key]"
        "Returns or stores the elements of a key in order" => sort::sort;
    SortRo "sort_ro" -2 [READONLY MOVABLEKEYS PATTERNS] [SET SORTEDSET LIST DANGEROUS] Generic READ NO_TIPS
        "7.0.0" "O(N log N) for N elements"
        "key:key [BY by-pattern:pattern] [LIMIT offset_count=(offset:integer count:integer)] [GET \
            get-pattern:pattern]... [order=(ASC | DESC)] [ALPHA]" "Returns the elements of a key in order"
        => sort::sort_ro;
    Touch "touch" -2 [READONLY FAST] [KEYSPACE] Generic LOOK_ALL SPLIT_SUM
        "3.2.1" "O(N), where N is the number of keys" "key:key..."
        "Marks keys as used, and returns how many exist" hot => key::touch;
    Ttl "ttl" 2 [READONLY FAST] [KEYSPACE] Generic READ VARIES
        "1.0.0" "O(1)" "key:key" "Returns the time that a key has left to live, in seconds" hot => ttl::ttl;
    Type "type" 2 [READONLY FAST] [KEYSPACE] Generic LOOK NO_TIPS
        "1.0.0" "O(1)" "key:key" "Returns the type of the value of a key" hot => key::type_of;
    Unlink "unlink" -2 [WRITE FAST] [KEYSPACE] Generic REMOVE_ALL SPLIT_SUM
        "4.0.0" "O(N), where N is the number of keys" "key:key..." "Deletes keys; the same as DEL here" hot => key::del;
    Wait "wait" 3 [NOSCRIPT] [CONNECTION] Generic NO_KEYS SHARDS_MIN
        "3.0.0" "O(1)" "numreplicas:integer timeout:integer"
        "Waits until this many replicas have the earlier writes of this node" in shell;
}
