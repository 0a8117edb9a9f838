//! The commands for lists.

rows! { $ lists:
    Blmove "blmove" 6 [WRITE DENYOOM BLOCKING] [LIST] List TRANSFER NO_TIPS
        "6.2.0" "O(log N)" "source:key destination:key wherefrom=(LEFT | RIGHT) whereto=(LEFT | RIGHT) timeout:double"
        "As LMOVE, but waits until the source has an element" => lists::ends::blmove;
    Blmpop "blmpop" -5 [WRITE BLOCKING MOVABLEKEYS] [LIST] List AWAIT_COUNTED NO_TIPS
        "7.0.0" "O(K log N) for K members"
        "timeout:double numkeys:integer key:key... where=(LEFT | RIGHT) [COUNT count:integer]"
        "As LMPOP, but waits until a key has elements" => lists::ends::blmpop;
    Blpop "blpop" -3 [WRITE BLOCKING] [LIST] List TAKE_FIRST NO_TIPS
        "2.0.0" "O(log N)" "key:key... timeout:double"
        "Takes the leftmost element of the first key that has any, and waits for one" => lists::ends::blpop;
    Brpop "brpop" -3 [WRITE BLOCKING] [LIST] List TAKE_FIRST NO_TIPS
        "2.0.0" "O(log N)" "key:key... timeout:double"
        "Takes the rightmost element of the first key that has any, and waits for one" => lists::ends::brpop;
    Brpoplpush "brpoplpush" 4 [WRITE DENYOOM BLOCKING] [LIST] List TRANSFER NO_TIPS
        "2.2.0" "O(log N)" "source:key destination:key timeout:double"
        "As RPOPLPUSH, but waits until the source has an element" => lists::ends::brpoplpush;
    Lindex "lindex" 3 [READONLY] [LIST] List READ NO_TIPS
        "1.0.0" "O(log N)" "key:key index:integer" "Returns the element with an index" => lists::lindex;
    Linsert "linsert" 5 [WRITE DENYOOM] [LIST] List EXTEND NO_TIPS
        "2.2.0" "O(N)" "key:key where=(BEFORE | AFTER) pivot element"
        "Puts an element next to the first one with a given value" => lists::linsert;
    Llen "llen" 2 [READONLY FAST] [LIST] List LOOK NO_TIPS
        "1.0.0" "O(1)" "key:key" "Counts the elements of a list" => lists::llen;
    Lmove "lmove" 5 [WRITE DENYOOM] [LIST] List TRANSFER NO_TIPS
        "6.2.0" "O(log N)" "source:key destination:key wherefrom=(LEFT | RIGHT) whereto=(LEFT | RIGHT)"
        "Takes an element from an end of one list and puts it at an end of another" => lists::ends::lmove;
    Lmpop "lmpop" -4 [WRITE MOVABLEKEYS] [LIST] List TAKE_COUNTED NO_TIPS
        "7.0.0" "O(K log N) for K members" "numkeys:integer key:key... where=(LEFT | RIGHT) [COUNT count:integer]"
        "Takes elements from an end of the first key that has any" => lists::ends::lmpop;
    Lpop "lpop" -2 [WRITE FAST] [LIST] List TAKE NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key [count:integer]" "Takes elements from the left end of a list"
        => lists::ends::lpop;
    Lpos "lpos" -3 [READONLY] [LIST] List READ NO_TIPS
        "6.0.6" "O(N)" "key:key element [RANK rank:integer] [COUNT num-matches:integer] [MAXLEN len:integer]"
        "Finds the indexes of the elements with a given value" => lists::lpos;
    Lpush "lpush" -3 [WRITE DENYOOM FAST] [LIST] List EXTEND NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key element..." "Puts elements at the left end of a list"
        => lists::ends::lpush;
    Lpushx "lpushx" -3 [WRITE DENYOOM FAST] [LIST] List EXTEND NO_TIPS
        "2.2.0" "O(K log N) for K members" "key:key element..." "As LPUSH, but only if the list exists"
        => lists::ends::lpushx;
    Lrange "lrange" 4 [READONLY] [LIST] List READ NO_TIPS
        "1.0.0" "O(log N + K) for K members" "key:key start:integer stop:integer"
        "Lists the elements between two indexes" => lists::lrange;
    Lrem "lrem" 4 [WRITE] [LIST] List SHRINK NO_TIPS
        "1.0.0" "O(N)" "key:key count:integer element" "Removes elements with a given value" => lists::lrem;
    Lset "lset" 4 [WRITE DENYOOM] [LIST] List PATCH NO_TIPS
        "1.0.0" "O(log N)" "key:key index:integer element" "Replaces the element with an index" => lists::lset;
    Ltrim "ltrim" 4 [WRITE] [LIST] List SHRINK NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key start:integer stop:integer"
        "Removes the elements outside two indexes" => lists::ltrim;
    Rpop "rpop" -2 [WRITE FAST] [LIST] List TAKE NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key [count:integer]" "Takes elements from the right end of a list"
        => lists::ends::rpop;
    Rpoplpush "rpoplpush" 3 [WRITE DENYOOM] [LIST] List TRANSFER NO_TIPS
        "1.2.0" "O(log N)" "source:key destination:key"
        "Takes the rightmost element of one list and puts it at the left end of another" => lists::ends::rpoplpush;
    Rpush "rpush" -3 [WRITE DENYOOM FAST] [LIST] List EXTEND NO_TIPS
        "1.0.0" "O(K log N) for K members" "key:key element..." "Puts elements at the right end of a list"
        => lists::ends::rpush;
    Rpushx "rpushx" -3 [WRITE DENYOOM FAST] [LIST] List EXTEND NO_TIPS
        "2.2.0" "O(K log N) for K members" "key:key element..." "As RPUSH, but only if the list exists"
        => lists::ends::rpushx;
}
