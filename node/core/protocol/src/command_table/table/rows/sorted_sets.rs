//! The commands for sorted sets and the places in them.

rows! { $ sorted_sets:
    // Sorted sets.
    Bzmpop "bzmpop" -5 [WRITE BLOCKING MOVABLEKEYS] [SORTEDSET] SortedSet AWAIT_COUNTED NO_TIPS
        "7.0.0" "O(K log N) for K members"
        "timeout:double numkeys:integer key:key... where=(MIN | MAX) [COUNT count:integer]"
        "As ZMPOP, but waits until a key has members" => sorted_sets::pop::bzmpop;
    Bzpopmax "bzpopmax" -3 [WRITE BLOCKING FAST] [SORTEDSET] SortedSet TAKE_FIRST NO_TIPS
        "5.0.0" "O(log N)" "key:key... timeout:double"
        "Takes the highest member of the first key that has any, and waits for one" => sorted_sets::pop::bzpopmax;
    Bzpopmin "bzpopmin" -3 [WRITE BLOCKING FAST] [SORTEDSET] SortedSet TAKE_FIRST NO_TIPS
        "5.0.0" "O(log N)" "key:key... timeout:double"
        "Takes the lowest member of the first key that has any, and waits for one" => sorted_sets::pop::bzpopmin;
    Zadd "zadd" -4 [WRITE DENYOOM FAST] [SORTEDSET] SortedSet PATCH NO_TIPS
        "1.2.0" "O(K log N) for K members"
        "key:key [condition=(NX | XX)] [comparison=(GT | LT)] [CH] [INCR] score_member=(score:double member)..."
        "Sets the scores of members of a sorted set" => sorted_sets::zadd;
    Zcard "zcard" 2 [READONLY FAST] [SORTEDSET] SortedSet LOOK NO_TIPS
        "1.2.0" "O(1)" "key:key" "Counts the members of a sorted set" => sorted_sets::zcard;
    Zcount "zcount" 4 [READONLY FAST] [SORTEDSET] SortedSet READ NO_TIPS
        "2.0.0" "O(log N)" "key:key min:double max:double" "Counts the members between two scores"
        => sorted_sets::range::zcount;
    Zdiff "zdiff" -3 [READONLY MOVABLEKEYS] [SORTEDSET] SortedSet READ_COUNTED NO_TIPS
        "6.2.0" "O(M log M) for M members of all keys" "numkeys:integer key:key... [WITHSCORES]"
        "Lists the members of the first sorted set that no other has" => sorted_sets::combine::zdiff;
    Zdiffstore "zdiffstore" -4 [WRITE DENYOOM MOVABLEKEYS] [SORTEDSET] SortedSet STORE_COUNTED NO_TIPS
        "6.2.0" "O(M log M) for M members of all keys" "destination:key numkeys:integer key:key..."
        "Replaces a key by the result of ZDIFF" => sorted_sets::combine::zdiffstore;
    Zincrby "zincrby" 4 [WRITE DENYOOM FAST] [SORTEDSET] SortedSet MODIFY NO_TIPS
        "1.2.0" "O(log N)" "key:key increment:integer member"
        "Adds to the score of a member; an absent member counts as 0" => sorted_sets::zincrby;
    Zinter "zinter" -3 [READONLY MOVABLEKEYS] [SORTEDSET] SortedSet READ_COUNTED NO_TIPS
        "6.2.0" "O(M log M) for M members of all keys"
        "numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=(SUM | MIN | MAX)] \
            [WITHSCORES]" "Lists the members that all sorted sets have" => sorted_sets::combine::zinter;
    Zintercard "zintercard" -3 [READONLY MOVABLEKEYS] [SORTEDSET] SortedSet READ_COUNTED NO_TIPS
        "7.0.0" "O(M log M) for M members of all keys" "numkeys:integer key:key... [LIMIT limit:integer]"
        "Counts the members that all sorted sets have" => sorted_sets::combine::zintercard;
    Zinterstore "zinterstore" -4 [WRITE DENYOOM MOVABLEKEYS] [SORTEDSET] SortedSet STORE_COUNTED NO_TIPS
        "2.0.0" "O(M log M) for M members of all keys"
        "destination:key numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=(SUM | MIN | \
            MAX)]" "Replaces a key by the result of ZINTER" => sorted_sets::combine::zinterstore;
    Zlexcount "zlexcount" 4 [READONLY FAST] [SORTEDSET] SortedSet READ NO_TIPS
        "2.8.9" "O(log N)" "key:key min max" "Counts the members between two names" => sorted_sets::range::zlexcount;
    Zmpop "zmpop" -4 [WRITE MOVABLEKEYS] [SORTEDSET] SortedSet TAKE_COUNTED NO_TIPS
        "7.0.0" "O(K log N) for K members" "numkeys:integer key:key... where=(MIN | MAX) [COUNT count:integer]"
        "Takes the lowest or highest members of the first key that has any" => sorted_sets::pop::zmpop;
    Zmscore "zmscore" -3 [READONLY FAST] [SORTEDSET] SortedSet READ NO_TIPS
        "6.2.0" "O(K log N) for K members" "key:key member..." "Returns the scores of several members"
        => sorted_sets::zmscore;
    Zpopmax "zpopmax" -2 [WRITE FAST] [SORTEDSET] SortedSet TAKE NO_TIPS
        "5.0.0" "O(K log N) for K members" "key:key [count:integer]" "Takes the members with the highest scores"
        => sorted_sets::pop::zpopmax;
    Zpopmin "zpopmin" -2 [WRITE FAST] [SORTEDSET] SortedSet TAKE NO_TIPS
        "5.0.0" "O(K log N) for K members" "key:key [count:integer]" "Takes the members with the lowest scores"
        => sorted_sets::pop::zpopmin;
    Zrandmember "zrandmember" -2 [READONLY RANDOM] [SORTEDSET] SortedSet READ VARIES
        "6.2.0" "O(K log N) for K members" "key:key [options=(count:integer [WITHSCORES])]"
        "Picks members of a sorted set at random" => sorted_sets::zrandmember;
    Zrange "zrange" -4 [READONLY] [SORTEDSET] SortedSet READ NO_TIPS
        "1.2.0" "O(log N + K) for K members"
        "key:key start stop [sortby=(BYSCORE | BYLEX)] [REV] [LIMIT offset_count=(offset:integer count:integer)] \
            [WITHSCORES]" "Lists the members between two ranks, scores or names" => sorted_sets::range::zrange;
    Zrangebylex "zrangebylex" -4 [READONLY] [SORTEDSET] SortedSet READ NO_TIPS
        "2.8.9" "O(log N + K) for K members" "key:key min max [LIMIT offset_count=(offset:integer count:integer)]"
        "Lists the members between two names" => sorted_sets::range::zrangebylex;
    Zrangebyscore "zrangebyscore" -4 [READONLY] [SORTEDSET] SortedSet READ NO_TIPS
        "1.0.5" "O(log N + K) for K members"
        "key:key min:double max:double [WITHSCORES] [LIMIT offset_count=(offset:integer count:integer)]"
        "Lists the members between two scores" => sorted_sets::range::zrangebyscore;
    Zrangestore "zrangestore" -5 [WRITE DENYOOM] [SORTEDSET] SortedSet STORE_ONE NO_TIPS
        "6.2.0" "O(K log N) for K members"
        "dst:key src:key min max [sortby=(BYSCORE | BYLEX)] [REV] [LIMIT offset_count=(offset:integer \
            count:integer)]" "Replaces a key by the result of ZRANGE" => sorted_sets::range::zrangestore;
    Zrank "zrank" -3 [READONLY FAST] [SORTEDSET] SortedSet READ NO_TIPS
        "2.0.0" "O(log N)" "key:key member [WITHSCORE]" "Returns how many members come before a member"
        => sorted_sets::zrank;
    Zrem "zrem" -3 [WRITE FAST] [SORTEDSET] SortedSet SHRINK NO_TIPS
        "1.2.0" "O(K log N) for K members" "key:key member..." "Removes members from a sorted set" => sorted_sets::zrem;
    Zremrangebylex "zremrangebylex" 4 [WRITE] [SORTEDSET] SortedSet SHRINK NO_TIPS
        "2.8.9" "O(K log N) for K members" "key:key min max" "Removes the members between two names"
        => sorted_sets::range::zremrangebylex;
    Zremrangebyrank "zremrangebyrank" 4 [WRITE] [SORTEDSET] SortedSet SHRINK NO_TIPS
        "2.0.0" "O(K log N) for K members" "key:key start:integer stop:integer" "Removes the members between two ranks"
        => sorted_sets::range::zremrangebyrank;
    Zremrangebyscore "zremrangebyscore" 4 [WRITE] [SORTEDSET] SortedSet SHRINK NO_TIPS
        "1.2.0" "O(K log N) for K members" "key:key min:double max:double" "Removes the members between two scores"
        => sorted_sets::range::zremrangebyscore;
    Zrevrange "zrevrange" -4 [READONLY] [SORTEDSET] SortedSet READ NO_TIPS
        "1.2.0" "O(log N + K) for K members" "key:key start:integer stop:integer [WITHSCORES]"
        "Lists the members between two ranks, counted from the highest" => sorted_sets::range::zrevrange;
    Zrevrangebylex "zrevrangebylex" -4 [READONLY] [SORTEDSET] SortedSet READ NO_TIPS
        "2.8.9" "O(log N + K) for K members" "key:key max min [LIMIT offset_count=(offset:integer count:integer)]"
        "Lists the members between two names, the last first" => sorted_sets::range::zrevrangebylex;
    Zrevrangebyscore "zrevrangebyscore" -4 [READONLY] [SORTEDSET] SortedSet READ NO_TIPS
        "2.2.0" "O(log N + K) for K members"
        "key:key max:double min:double [WITHSCORES] [LIMIT offset_count=(offset:integer count:integer)]"
        "Lists the members between two scores, the highest first" => sorted_sets::range::zrevrangebyscore;
    Zrevrank "zrevrank" -3 [READONLY FAST] [SORTEDSET] SortedSet READ NO_TIPS
        "2.0.0" "O(log N)" "key:key member [WITHSCORE]" "Returns how many members come after a member"
        => sorted_sets::zrevrank;
    Zscan "zscan" -3 [READONLY] [SORTEDSET] SortedSet READ VARIES
        "2.8.0" "O(log N + K) for K members"
        "key:key cursor:integer [MATCH pattern:pattern] [COUNT count:integer] [NOSCORES]"
        "Lists the members of a sorted set in steps" => sorted_sets::zscan;
    Zscore "zscore" 3 [READONLY FAST] [SORTEDSET] SortedSet READ NO_TIPS
        "1.2.0" "O(log N)" "key:key member" "Returns the score of a member" => sorted_sets::zscore;
    Zunion "zunion" -3 [READONLY MOVABLEKEYS] [SORTEDSET] SortedSet READ_COUNTED NO_TIPS
        "6.2.0" "O(M log M) for M members of all keys"
        "numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=(SUM | MIN | MAX)] \
            [WITHSCORES]" "Lists the members that any of the sorted sets has" => sorted_sets::combine::zunion;
    Zunionstore "zunionstore" -4 [WRITE DENYOOM MOVABLEKEYS] [SORTEDSET] SortedSet STORE_COUNTED NO_TIPS
        "2.0.0" "O(M log M) for M members of all keys"
        "destination:key numkeys:integer key:key... [WEIGHTS weight:integer...] [AGGREGATE aggregate=(SUM | MIN | \
            MAX)]" "Replaces a key by the result of ZUNION" => sorted_sets::combine::zunionstore;

    // Places in sorted sets.
    Geoadd "geoadd" -5 [WRITE DENYOOM] [GEO] Geo PATCH NO_TIPS
        "3.2.0" "O(K log N) for K members"
        "key:key [condition=(NX | XX)] [CH] place=(longitude:double latitude:double member)..."
        "Adds members with their places" => geo::geoadd;
    Geodist "geodist" -4 [READONLY] [GEO] Geo READ NO_TIPS
        "3.2.0" "O(log N)" "key:key member1 member2 [unit=(M | KM | FT | MI)]"
        "Returns the distance between two members" => geo::geodist;
    Geohash "geohash" -2 [READONLY] [GEO] Geo READ NO_TIPS
        "3.2.0" "O(K log N) for K members" "key:key [member]..." "Returns the places of members as geohashes"
        => geo::geohash;
    Geopos "geopos" -2 [READONLY] [GEO] Geo READ NO_TIPS
        "3.2.0" "O(K log N) for K members" "key:key [member]..." "Returns the longitudes and latitudes of members"
        => geo::geopos;
    Georadius "georadius" -6 [WRITE DENYOOM MOVABLEKEYS] [GEO] Geo AROUND_POINT NO_TIPS
        "3.2.0" "O(log N + K log K) for K members near the area"
        "key:key longitude:double latitude:double radius:double unit=(M | KM | FT | MI) [WITHCOORD] [WITHDIST] \
            [WITHHASH] [count_any=(COUNT count:integer [ANY])] [order=(ASC | DESC)] [STORE store:key] [STOREDIST \
            storedist:key]" "Returns or stores the members around a place" => geo::search::georadius;
    GeoradiusRo "georadius_ro" -6 [READONLY] [GEO] Geo READ NO_TIPS
        "3.2.10" "O(log N + K log K) for K members near the area"
        "key:key longitude:double latitude:double radius:double unit=(M | KM | FT | MI) [WITHCOORD] [WITHDIST] \
            [WITHHASH] [count_any=(COUNT count:integer [ANY])] [order=(ASC | DESC)]"
        "Returns the members around a place" => geo::search::georadius_ro;
    Georadiusbymember "georadiusbymember" -5 [WRITE DENYOOM MOVABLEKEYS] [GEO] Geo AROUND_MEMBER NO_TIPS
        "3.2.0" "O(log N + K log K) for K members near the area"
        "key:key member radius:double unit=(M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [count_any=(COUNT \
            count:integer [ANY])] [order=(ASC | DESC)] [STORE store:key] [STOREDIST storedist:key]"
        "Returns or stores the members around a member" => geo::search::georadiusbymember;
    GeoradiusbymemberRo "georadiusbymember_ro" -5 [READONLY] [GEO] Geo READ NO_TIPS
        "3.2.10" "O(log N + K log K) for K members near the area"
        "key:key member radius:double unit=(M | KM | FT | MI) [WITHCOORD] [WITHDIST] [WITHHASH] [count_any=(COUNT \
            count:integer [ANY])] [order=(ASC | DESC)]" "Returns the members around a member"
        => geo::search::georadiusbymember_ro;
    Geosearch "geosearch" -7 [READONLY] [GEO] Geo READ NO_TIPS
        "6.2.0" "O(log N + K log K) for K members near the area"
        "key:key from=(FROMMEMBER member | FROMLONLAT place=(longitude:double latitude:double)) by=(circle=(BYRADIUS \
            radius:double unit=(M | KM | FT | MI)) | box=(BYBOX width:double height:double unit=(M | KM | FT | MI))) \
            [count_any=(COUNT count:integer [ANY])] [order=(ASC | DESC)] [WITHCOORD] [WITHDIST] [WITHHASH]"
        "Returns the members in a circle or a rectangle" => geo::search::geosearch;
    Geosearchstore "geosearchstore" -8 [WRITE DENYOOM] [GEO] Geo STORE_ONE NO_TIPS
        "6.2.0" "O(log N + K log K) for K members near the area"
        "destination:key source:key from=(FROMMEMBER member | FROMLONLAT place=(longitude:double latitude:double)) \
            by=(circle=(BYRADIUS radius:double unit=(M | KM | FT | MI)) | box=(BYBOX width:double height:double \
            unit=(M | KM | FT | MI))) [count_any=(COUNT count:integer [ANY])] [order=(ASC | DESC)] [STOREDIST]"
        "Replaces a key by the result of GEOSEARCH" => geo::search::geosearchstore;
}
