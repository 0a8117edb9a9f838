//! The commands for sets.

rows! { $ sets:
    Sadd "sadd" -3 [WRITE DENYOOM FAST] [SET] Set EXTEND NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key member..." "Puts members into a set, and counts the new ones"
        => sets::sadd;
    Scard "scard" 2 [READONLY FAST] [SET] Set LOOK NO_TIPS
        "1.0.0" "O(1)" "key:key" "Counts the members of a set" => sets::scard;
    Sdiff "sdiff" -2 [READONLY] [SET] Set READ_ALL ORDER_VARIES
        "1.0.0" "O(M log M) for M members of all keys" "key:key..."
        "Lists the members of the first set that no other has" => sets::sdiff;
    Sdiffstore "sdiffstore" -3 [WRITE DENYOOM] [SET] Set STORE NO_TIPS
        "1.0.0" "O(M log M) for M members of all keys" "destination:key key:key..."
        "Replaces a key by the members of the first set that no other has" => sets::sdiffstore;
    Sinter "sinter" -2 [READONLY] [SET] Set READ_ALL ORDER_VARIES
        "1.0.0" "O(M log M) for M members of all keys" "key:key..." "Lists the members that all sets have"
        => sets::sinter;
    Sintercard "sintercard" -3 [READONLY MOVABLEKEYS] [SET] Set READ_COUNTED NO_TIPS
        "7.0.0" "O(M log M) for M members of all keys" "numkeys:integer key:key... [LIMIT limit:integer]"
        "Counts the members that all sets have" => sets::sintercard;
    Sinterstore "sinterstore" -3 [WRITE DENYOOM] [SET] Set STORE_WITHIN NO_TIPS
        "1.0.0" "O(M log M) for M members of all keys" "destination:key key:key..."
        "Replaces a key by the members that all sets have" => sets::sinterstore;
    Sismember "sismember" 3 [READONLY FAST] [SET] Set LOOK NO_TIPS
        "1.0.0" "O(log N)" "key:key member" "Returns whether a set has a member" => sets::sismember;
    Smembers "smembers" 2 [READONLY] [SET] Set READ ORDER_VARIES
        "1.0.0" "O(N)" "key:key" "Lists the members of a set" => sets::smembers;
    Smismember "smismember" -3 [READONLY FAST] [SET] Set READ NO_TIPS
        "6.2.0" "O(K log N) for K members" "key:key member..."
        "Returns for each of several members whether a set has it" => sets::smismember;
    Smove "smove" 4 [WRITE FAST] [SET] Set TRANSFER NO_TIPS
        "1.0.0" "O(log N)" "source:key destination:key member" "Takes a member out of one set and puts it into another"
        => sets::smove;
    Spop "spop" -2 [WRITE FAST RANDOM] [SET] Set TAKE VARIES
        "1.0.0" "O(K log N) for K members" "key:key [count:integer]" "Takes members out of a set at random"
        => sets::spop;
    Srandmember "srandmember" -2 [READONLY RANDOM] [SET] Set READ VARIES
        "1.0.0" "O(K log N) for K members" "key:key [count:integer]" "Picks members of a set at random"
        => sets::srandmember;
    Srem "srem" -3 [WRITE FAST] [SET] Set SHRINK NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key member..." "Removes members from a set" => sets::srem;
    Sscan "sscan" -3 [READONLY] [SET] Set READ VARIES
        "2.8.0" "O(log N + K) for K members" "key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer]"
        "Lists the members of a set in steps" => sets::sscan;
    Sunion "sunion" -2 [READONLY] [SET] Set READ_ALL ORDER_VARIES
        "1.0.0" "O(M log M) for M members of all keys" "key:key..." "Lists the members that any of the sets has"
        => sets::sunion;
    Sunionstore "sunionstore" -3 [WRITE DENYOOM] [SET] Set STORE NO_TIPS
        "1.0.0" "O(M log M) for M members of all keys" "destination:key key:key..."
        "Replaces a key by the members that any of the sets has" => sets::sunionstore;
}
