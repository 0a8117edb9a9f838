//! The commands for hashes.

rows! { $ hashes:
    Hdel "hdel" -3 [WRITE FAST] [HASH] Hash SHRINK NO_TIPS
        "2.0.0" "O(K log N) for K members" "key:key field..." "Removes fields from a hash" => hashes::hdel;
    Hexists "hexists" 3 [READONLY FAST] [HASH] Hash LOOK NO_TIPS
        "2.0.0" "O(log N)" "key:key field" "Returns whether a hash has a field" => hashes::hexists;
    Hexpire "hexpire" -6 [WRITE FAST] [HASH] Hash PATCH NO_TIPS
        "7.4.0" "O(K log N) for K members"
        "key:key seconds:integer [condition=(NX | XX | GT | LT)] \
            FIELDS fields=(numfields:integer field...)"
        "Sets the time to live of fields, in seconds" => fields::hexpire;
    Hexpireat "hexpireat" -6 [WRITE FAST] [HASH] Hash PATCH NO_TIPS
        "7.4.0" "O(K log N) for K members"
        "key:key unix-time-seconds:unix-time [condition=(NX | XX | GT | LT)] \
            FIELDS fields=(numfields:integer field...)"
        "Sets when fields expire, in seconds since 1970" => fields::hexpireat;
    Hexpiretime "hexpiretime" -5 [READONLY FAST] [HASH] Hash READ NO_TIPS
        "7.4.0" "O(K log N) for K members" "key:key FIELDS fields=(numfields:integer field...)"
        "Returns when fields expire, in seconds since 1970" => fields::hexpiretime;
    Hget "hget" 3 [READONLY FAST] [HASH] Hash READ NO_TIPS
        "2.0.0" "O(log N)" "key:key field" "Returns the value of a field" => hashes::hget;
    Hgetall "hgetall" 2 [READONLY] [HASH] Hash READ ORDER_VARIES
        "2.0.0" "O(N)" "key:key" "Returns all fields of a hash with their values" => hashes::hgetall;
    Hgetdel "hgetdel" -5 [WRITE FAST] [HASH] Hash TAKE NO_TIPS
        "8.0.0" "O(K log N) for K members" "key:key FIELDS fields=(numfields:integer field...)"
        "Removes fields, and returns their values" => fields::hgetdel;
    Hgetex "hgetex" -5 [WRITE FAST] [HASH] Hash MODIFY NO_TIPS
        "8.0.0" "O(K log N) for K members"
        "key:key [expiration=(EX seconds:integer | PX milliseconds:integer | EXAT unix-time-seconds:unix-time | \
            PXAT unix-time-milliseconds:unix-time | PERSIST)] FIELDS fields=(numfields:integer field...)"
        "Returns the values of fields, and sets or removes their expiry" => fields::hgetex;
    Hincrby "hincrby" 4 [WRITE DENYOOM FAST] [HASH] Hash MODIFY NO_TIPS
        "2.0.0" "O(log N)" "key:key field increment:integer"
        "Adds to the integer in a field; an absent field counts as 0" => hashes::hincrby;
    Hincrbyfloat "hincrbyfloat" 4 [WRITE DENYOOM FAST] [HASH] Hash MODIFY NO_TIPS
        "2.6.0" "O(log N)" "key:key field increment:double" "Adds to the number in a field; an absent field counts as 0"
        => hashes::hincrbyfloat;
    Hkeys "hkeys" 2 [READONLY] [HASH] Hash READ ORDER_VARIES
        "2.0.0" "O(N)" "key:key" "Lists the fields of a hash" => hashes::hkeys;
    Hlen "hlen" 2 [READONLY FAST] [HASH] Hash LOOK NO_TIPS
        "2.0.0" "O(1)" "key:key" "Counts the fields of a hash" => hashes::hlen;
    Hmget "hmget" -3 [READONLY FAST] [HASH] Hash READ NO_TIPS
        "2.0.0" "O(K log N) for K members" "key:key field..." "Returns the values of several fields" => hashes::hmget;
    Hmset "hmset" -4 [WRITE DENYOOM FAST] [HASH] Hash PATCH NO_TIPS
        "2.0.0" "O(K log N) for K members" "key:key field_value=(field value)..."
        "Sets fields of a hash, and replies OK" => hashes::hmset;
    Hpersist "hpersist" -5 [WRITE FAST] [HASH] Hash PATCH NO_TIPS
        "7.4.0" "O(K log N) for K members" "key:key FIELDS fields=(numfields:integer field...)"
        "Removes the expiry of fields" => fields::hpersist;
    Hpexpire "hpexpire" -6 [WRITE FAST] [HASH] Hash PATCH NO_TIPS
        "7.4.0" "O(K log N) for K members"
        "key:key milliseconds:integer [condition=(NX | XX | GT | LT)] \
            FIELDS fields=(numfields:integer field...)"
        "Sets the time to live of fields, in milliseconds" => fields::hpexpire;
    Hpexpireat "hpexpireat" -6 [WRITE FAST] [HASH] Hash PATCH NO_TIPS
        "7.4.0" "O(K log N) for K members"
        "key:key unix-time-milliseconds:unix-time [condition=(NX | XX | GT | LT)] \
            FIELDS fields=(numfields:integer field...)"
        "Sets when fields expire, in milliseconds since 1970" => fields::hpexpireat;
    Hpexpiretime "hpexpiretime" -5 [READONLY FAST] [HASH] Hash READ NO_TIPS
        "7.4.0" "O(K log N) for K members" "key:key FIELDS fields=(numfields:integer field...)"
        "Returns when fields expire, in milliseconds since 1970" => fields::hpexpiretime;
    Hpttl "hpttl" -5 [READONLY FAST] [HASH] Hash READ VARIES
        "7.4.0" "O(K log N) for K members" "key:key FIELDS fields=(numfields:integer field...)"
        "Returns the time to live of fields, in milliseconds" => fields::hpttl;
    Hrandfield "hrandfield" -2 [READONLY RANDOM] [HASH] Hash READ VARIES
        "6.2.0" "O(K log N) for K members" "key:key [options=(count:integer [WITHVALUES])]"
        "Picks fields of a hash at random" => hashes::hrandfield;
    Hscan "hscan" -3 [READONLY] [HASH] Hash READ VARIES
        "2.8.0" "O(log N + K) for K members"
        "key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [NOVALUES]"
        "Lists the fields of a hash in steps" => hashes::hscan;
    Hset "hset" -4 [WRITE DENYOOM FAST] [HASH] Hash PATCH NO_TIPS
        "2.0.0" "O(K log N) for K members" "key:key field_value=(field value)..."
        "Sets fields of a hash, and counts the new ones" => hashes::hset;
    Hsetex "hsetex" -6 [WRITE DENYOOM FAST] [HASH] Hash PATCH NO_TIPS
        "8.0.0" "O(K log N) for K members"
        "key:key [key_condition=(NX | XX)] [condition=(FNX | FXX)] [expiration=(EX seconds:integer | \
            PX milliseconds:integer | EXAT unix-time-seconds:unix-time | PXAT unix-time-milliseconds:unix-time | \
            KEEPTTL)] FIELDS fields=(numfields:integer data=(field value)...)"
        "Sets fields of a hash with one expiry" => fields::hsetex;
    Hsetnx "hsetnx" 4 [WRITE DENYOOM FAST] [HASH] Hash EXTEND NO_TIPS
        "2.0.0" "O(log N)" "key:key field value" "Sets a field that a hash does not have yet" => hashes::hsetnx;
    Hstrlen "hstrlen" 3 [READONLY FAST] [HASH] Hash LOOK NO_TIPS
        "3.2.0" "O(log N)" "key:key field" "Returns the number of bytes in the value of a field" => hashes::hstrlen;
    Httl "httl" -5 [READONLY FAST] [HASH] Hash READ VARIES
        "7.4.0" "O(K log N) for K members" "key:key FIELDS fields=(numfields:integer field...)"
        "Returns the time to live of fields, in seconds" => fields::httl;
    Hvals "hvals" 2 [READONLY] [HASH] Hash READ ORDER_VARIES
        "2.0.0" "O(N)" "key:key" "Lists the values of a hash" => hashes::hvals;
}
