//! The commands for hashes.

rows! { $ hashes:
    Hdel "hdel" -3 [WRITE FAST] [HASH] Hash SHRINK NO_TIPS
        "2.0.0" "O(K log N) for K members" "key:key field..." "Removes fields from a hash" => hashes::hdel;
    Hexists "hexists" 3 [READONLY FAST] [HASH] Hash LOOK NO_TIPS
        "2.0.0" "O(log N)" "key:key field" "Returns whether a hash has a field" => hashes::hexists;
    Hget "hget" 3 [READONLY FAST] [HASH] Hash READ NO_TIPS
        "2.0.0" "O(log N)" "key:key field" "Returns the value of a field" => hashes::hget;
    Hgetall "hgetall" 2 [READONLY] [HASH] Hash READ ORDER_VARIES
        "2.0.0" "O(N)" "key:key" "Returns all fields of a hash with their values" => hashes::hgetall;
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
    Hsetnx "hsetnx" 4 [WRITE DENYOOM FAST] [HASH] Hash EXTEND NO_TIPS
        "2.0.0" "O(log N)" "key:key field value" "Sets a field that a hash does not have yet" => hashes::hsetnx;
    Hstrlen "hstrlen" 3 [READONLY FAST] [HASH] Hash LOOK NO_TIPS
        "3.2.0" "O(log N)" "key:key field" "Returns the number of bytes in the value of a field" => hashes::hstrlen;
    Hvals "hvals" 2 [READONLY] [HASH] Hash READ ORDER_VARIES
        "2.0.0" "O(N)" "key:key" "Lists the values of a hash" => hashes::hvals;
}
