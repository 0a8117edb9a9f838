//! The commands for streams.

rows! { $ streams:
    Xack "xack" -4 [WRITE FAST] [STREAM] Stream PATCH NO_TIPS
        "5.0.0" "O(K log N) for K members" "key:key group id..." "Ends pending entries of a group"
        => streams::pending::xack;
    Xadd "xadd" -5 [WRITE DENYOOM FAST] [STREAM] Stream PATCH VARIES
        "5.0.0" "O(log N), and as much for each trimmed entry"
        "key:key [NOMKSTREAM] [trim=(strategy=(MAXLEN | MINID) [operator] threshold [LIMIT count:integer])] id \
            field_value=(field value)..."
        "Adds an entry to a stream, and returns its id" => streams::entries::xadd;
    Xautoclaim "xautoclaim" -6 [WRITE FAST] [STREAM] Stream SHRINK VARIES
        "6.2.0" "O(K log N) for K members" "key:key group consumer min-idle-time start [COUNT count:integer] [JUSTID]"
        "Finds pending entries that are idle, and gives them to a consumer" => streams::claim::xautoclaim;
    Xclaim "xclaim" -6 [WRITE FAST] [STREAM] Stream PATCH VARIES
        "5.0.0" "O(K log N) for K members"
        "key:key group consumer min-idle-time id... [IDLE ms:integer] [TIME unix-time-milliseconds:unix-time] \
            [RETRYCOUNT count:integer] [FORCE] [JUSTID] [LASTID lastid]"
        "Gives pending entries to a consumer" => streams::claim::xclaim;
    Xdel "xdel" -3 [WRITE FAST] [STREAM] Stream SHRINK NO_TIPS
        "5.0.0" "O(K log N) for K members" "key:key id..." "Removes entries from a stream" => streams::entries::xdel;
    Xgroup "xgroup" -2 [] [] Stream NO_KEYS NO_TIPS
        "5.0.0" "Depends on the subcommand" "" "Manages the consumer groups of a stream" => help::container;
    XgroupCreate "xgroup|create" -5 [WRITE DENYOOM] [STREAM] Stream EXTEND_SECOND NO_TIPS
        "5.0.0" "O(log N)" "key:key group id [MKSTREAM] [ENTRIESREAD entries-read:integer]"
        "Creates a group that reads after an id, or after all entries for $" => streams::groups::create;
    XgroupCreateconsumer "xgroup|createconsumer" 5 [WRITE DENYOOM] [STREAM] Stream EXTEND_SECOND NO_TIPS
        "6.2.0" "O(log N)" "key:key group consumer" "Adds a consumer to a group" => streams::groups::createconsumer;
    XgroupDelconsumer "xgroup|delconsumer" 5 [WRITE] [STREAM] Stream SHRINK_SECOND NO_TIPS
        "5.0.0" "O(P log N) for P pending entries" "key:key group consumer"
        "Removes a consumer and its pending entries" => streams::groups::delconsumer;
    XgroupDestroy "xgroup|destroy" 4 [WRITE] [STREAM] Stream SHRINK_SECOND NO_TIPS
        "5.0.0" "O(P log N) for P pending entries" "key:key group" "Removes a group" => streams::groups::destroy;
    XgroupHelp "xgroup|help" 2 [LOADING STALE] [STREAM] Stream NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    XgroupSetid "xgroup|setid" -5 [WRITE] [STREAM] Stream MERGE_SECOND NO_TIPS
        "5.0.0" "O(log N)" "key:key group id [ENTRIESREAD entries-read:integer]"
        "Sets the id after which a group reads" => streams::groups::setid;
    Xinfo "xinfo" -2 [] [] Stream NO_KEYS NO_TIPS
        "5.0.0" "Depends on the subcommand" "" "Describes a stream" => help::container;
    XinfoConsumers "xinfo|consumers" 4 [READONLY] [STREAM] Stream READ_SECOND VARIES
        "5.0.0" "O(P) for P pending entries" "key:key group" "Lists the consumers of a group"
        => streams::info::consumers;
    XinfoGroups "xinfo|groups" 3 [READONLY] [STREAM] Stream READ_SECOND NO_TIPS
        "5.0.0" "O(log N) for each group" "key:key" "Lists the groups of a stream" => streams::info::groups;
    XinfoHelp "xinfo|help" 2 [LOADING STALE] [STREAM] Stream NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    XinfoStream "xinfo|stream" -3 [READONLY] [STREAM] Stream READ_SECOND NO_TIPS
        "5.0.0" "O(log N); with FULL, O(P) for P pending entries" "key:key [full-block=(FULL [COUNT count:integer])]"
        "Returns the figures of a stream, and with FULL its content" => streams::info::stream;
    Xlen "xlen" 2 [READONLY FAST] [STREAM] Stream LOOK NO_TIPS
        "5.0.0" "O(log N)" "key:key" "Counts the entries of a stream" => streams::entries::xlen;
    Xpending "xpending" -3 [READONLY] [STREAM] Stream READ VARIES
        "5.0.0" "O(P) for P pending entries"
        "key:key group [filters=([IDLE min-idle-time:integer] start end count:integer [consumer])]"
        "Counts or lists the pending entries of a group" => streams::pending::xpending;
    Xrange "xrange" -4 [READONLY] [STREAM] Stream READ NO_TIPS
        "5.0.0" "O(log N + K) for K members" "key:key start end [COUNT count:integer]"
        "Lists the entries between two ids" => streams::entries::xrange;
    Xread "xread" -4 [READONLY BLOCKING MOVABLEKEYS] [STREAM] Stream READ_STREAMS NO_TIPS
        "5.0.0" "O(log N + K) for K members"
        "[COUNT count:integer] [BLOCK milliseconds:integer] STREAMS streams=(key:key... id...)"
        "Returns the entries of streams after an id, and may wait for one" => streams::read::xread;
    Xreadgroup "xreadgroup" -7 [WRITE BLOCKING MOVABLEKEYS] [STREAM] Stream CONSUME_STREAMS NO_TIPS
        "5.0.0" "O(K log N) for K members"
        "GROUP group-block=(group consumer) [COUNT count:integer] [BLOCK milliseconds:integer] [NOACK] STREAMS \
            streams=(key:key... id...)"
        "Gives a consumer new entries or its pending ones, and may wait for one" => streams::read::xreadgroup;
    Xrevrange "xrevrange" -4 [READONLY] [STREAM] Stream READ NO_TIPS
        "5.0.0" "O(log N + K) for K members" "key:key end start [COUNT count:integer]"
        "Lists the entries between two ids, the last one first" => streams::entries::xrevrange;
    Xsetid "xsetid" -3 [WRITE DENYOOM FAST] [STREAM] Stream PATCH NO_TIPS
        "5.0.0" "O(log N)" "key:key last-id [ENTRIESADDED entries-added:integer] [MAXDELETEDID max-deleted-id]"
        "Sets the id above which new entries lie" => streams::entries::xsetid;
    Xtrim "xtrim" -4 [WRITE] [STREAM] Stream SHRINK VARIES
        "5.0.0" "O(K log N) for K members"
        "key:key trim=(strategy=(MAXLEN | MINID) [operator] threshold [LIMIT count:integer])"
        "Removes the oldest entries of a stream" => streams::entries::xtrim;
}
