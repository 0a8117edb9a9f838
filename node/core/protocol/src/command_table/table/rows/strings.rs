//! The commands for strings, bitmaps and HyperLogLog.

rows! { $ strings:
    // Strings.
    Append "append" 3 [WRITE DENYOOM FAST] [STRING] String EXTEND NO_TIPS
        "2.0.0" "O(N), where N is the length of the result" "key:key value"
        "Appends to the value of a key, and creates the key if it does not exist" hot => substring::append;
    Decr "decr" 2 [WRITE DENYOOM FAST] [STRING] String MODIFY NO_TIPS
        "1.0.0" "O(1)" "key:key" "Subtracts one from the integer at a key; an absent key counts as 0" hot => incr::decr;
    Decrby "decrby" 3 [WRITE DENYOOM FAST] [STRING] String MODIFY NO_TIPS
        "1.0.0" "O(1)" "key:key decrement:integer" "Subtracts from the integer at a key; an absent key counts as 0"
        hot => incr::decrby;
    Delex "delex" -2 [WRITE FAST] [STRING] String REMOVE_IF NO_TIPS
        "8.4.0" "O(N), where N is the length of the value"
        "key:key [condition=(IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest)]"
        "Deletes a key if its value meets a condition" => condition::delex;
    Delifeq "delifeq" 3 [WRITE FAST] [STRING] String REMOVE NO_TIPS
        "9.0.0" "O(N), where N is the length of the value" "key:key value" "Deletes a key if it has this value"
        => condition::delifeq;
    Digest "digest" 2 [READONLY FAST] [STRING] String READ NO_TIPS
        "8.4.0" "O(N), where N is the length of the value" "key:key"
        "Returns a hash of the value of a key, for conditions" => condition::digest;
    Get "get" 2 [READONLY FAST] [STRING] String READ NO_TIPS
        "1.0.0" "O(1)" "key:key" "Returns the value of a key" hot => get::get;
    Getdel "getdel" 2 [WRITE FAST] [STRING] String TAKE NO_TIPS
        "6.2.0" "O(1)" "key:key" "Returns the value of a key and deletes the key" hot => get::getdel;
    Getex "getex" -2 [WRITE FAST] [STRING] String MODIFY NO_TIPS
        "6.2.0" "O(1)" "key:key [expiration=(EX seconds:integer | PX milliseconds:integer | \
            EXAT unix-time-seconds:unix-time | PXAT unix-time-milliseconds:unix-time | PERSIST)]"
        "Returns the value of a key and sets or removes its expiry" hot => get::getex;
    Getrange "getrange" 4 [READONLY] [STRING] String READ NO_TIPS
        "2.4.0" "O(N), where N is the length of the result" "key:key start:integer end:integer"
        "Returns a part of the value of a key" hot => substring::getrange;
    Getset "getset" 3 [WRITE DENYOOM FAST] [STRING] String MODIFY NO_TIPS
        "1.0.0" "O(1)" "key:key value" "Sets the value of a key and returns the one it had" hot => set::getset;
    Incr "incr" 2 [WRITE DENYOOM FAST] [STRING] String MODIFY NO_TIPS
        "1.0.0" "O(1)" "key:key" "Adds one to the integer at a key; an absent key counts as 0" hot => incr::incr;
    Incrby "incrby" 3 [WRITE DENYOOM FAST] [STRING] String MODIFY NO_TIPS
        "1.0.0" "O(1)" "key:key increment:integer" "Adds to the integer at a key; an absent key counts as 0"
        hot => incr::incrby;
    Incrbyfloat "incrbyfloat" 3 [WRITE DENYOOM FAST] [STRING] String MODIFY NO_TIPS
        "2.6.0" "O(1)" "key:key increment:double" "Adds to the number at a key; an absent key counts as 0"
        hot => incr::incrbyfloat;
    Lcs "lcs" -3 [READONLY] [STRING] String READ_TWO NO_TIPS
        "7.0.0" "O(N M) for values of N and M bytes"
        "key1:key key2:key [LEN] [IDX] [MINMATCHLEN len:integer] [WITHMATCHLEN]"
        "Finds the longest sequence of bytes that two values have in the same order" => lcs::lcs;
    Mget "mget" -2 [READONLY FAST] [STRING] String READ_ALL SPLIT
        "1.0.0" "O(N), where N is the number of keys" "key:key..." "Returns the values of several keys"
        hot => get::mget;
    Mset "mset" -3 [WRITE DENYOOM] [STRING] String PUT_PAIRS SPLIT_ALL_OK
        "1.0.1" "O(N), where N is the number of keys" "key_value=(key:key value)..." "Sets several keys"
        hot => mset::mset;
    Msetex "msetex" -4 [WRITE DENYOOM MOVABLEKEYS] [STRING] String PUT_COUNTED_PAIRS NO_TIPS
        "8.4.0" "O(N), where N is the number of keys"
        "numkeys:integer key_value=(key:key value)... [condition=(NX | XX)] [expiration=(EX seconds:integer | PX \
            milliseconds:integer | EXAT unix-time-seconds:unix-time | PXAT unix-time-milliseconds:unix-time | \
            KEEPTTL)]" "Sets several keys with one expiry" => mset::msetex;
    Msetnx "msetnx" -3 [WRITE DENYOOM] [STRING] String PUT_NEW_PAIRS SPLIT_MIN
        "1.0.1" "O(N), where N is the number of keys" "key_value=(key:key value)..."
        "Sets several keys if none of them exists" hot => mset::msetnx;
    Psetex "psetex" 4 [WRITE DENYOOM] [STRING] String PUT NO_TIPS
        "2.6.0" "O(1)" "key:key milliseconds:integer value" "Sets a key and its time to live in milliseconds"
        hot => set::psetex;
    Set "set" -3 [WRITE DENYOOM] [STRING] String PUT_OR_GET NO_TIPS
        "1.0.0" "O(1)" "key:key value \
            [condition=(NX | XX | IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest | IFDNE ifdne-digest)] \
            [GET] [expiration=(EX seconds:integer | PX milliseconds:integer | \
            EXAT unix-time-seconds:unix-time | PXAT unix-time-milliseconds:unix-time | KEEPTTL)]"
        "Sets the value of a key, whatever it held before" hot => set::set;
    Setex "setex" 4 [WRITE DENYOOM] [STRING] String PUT NO_TIPS
        "2.0.0" "O(1)" "key:key seconds:integer value" "Sets a key and its time to live in seconds" hot => set::setex;
    Setnx "setnx" 3 [WRITE DENYOOM FAST] [STRING] String PUT_NEW NO_TIPS
        "1.0.0" "O(1)" "key:key value" "Sets a key if it does not exist" hot => set::setnx;
    Setrange "setrange" 4 [WRITE DENYOOM] [STRING] String PATCH NO_TIPS
        "2.2.0" "O(N), where N is the length of the result" "key:key offset:integer value"
        "Overwrites a part of the value of a key, and fills a gap with zero bytes" hot => substring::setrange;
    Strlen "strlen" 2 [READONLY FAST] [STRING] String LOOK NO_TIPS
        "2.2.0" "O(1)" "key:key" "Returns the length of the value of a key, in bytes" hot => substring::strlen;
    Substr "substr" 4 [READONLY] [STRING] String READ NO_TIPS
        "1.0.0" "O(N), where N is the length of the result" "key:key start:integer end:integer"
        "Returns a part of the value of a key; the former name of GETRANGE" hot => substring::getrange;

    // Bitmaps.
    Bitcount "bitcount" -2 [READONLY] [BITMAP] Bitmap READ NO_TIPS
        "2.6.0" "O(N), where N is the length of the value"
        "key:key [range=(start:integer [end_unit=(end:integer [unit=(BYTE | BIT)])])]" "Counts the bits that are set"
        => bitmaps::bitcount;
    Bitfield "bitfield" -2 [WRITE DENYOOM] [BITMAP] Bitmap PUT_OR_GET NO_TIPS
        "3.2.0" "O(K) for K operations"
        "key:key [operation=(GET get=(encoding offset) | SET set=(encoding offset value:integer) | INCRBY \
            incrby=(encoding offset increment:integer) | OVERFLOW overflow=(WRAP | SAT | FAIL))]..."
        "Reads and changes integers of any width in a value" => bitmaps::field::bitfield;
    BitfieldRo "bitfield_ro" -2 [READONLY FAST] [BITMAP] Bitmap READ NO_TIPS
        "6.0.0" "O(K) for K operations" "key:key [GET get=(encoding offset)]..."
        "Reads integers of any width in a value" => bitmaps::field::bitfield_ro;
    Bitop "bitop" -4 [WRITE DENYOOM] [BITMAP] Bitmap STORE_SECOND NO_TIPS
        "2.6.0" "O(N), where N is the length of all values" "operation=(AND | OR | XOR | NOT) destkey:key key:key..."
        "Replaces a key by a combination of the bits of others" => bitmaps::bitop;
    Bitpos "bitpos" -3 [READONLY] [BITMAP] Bitmap READ NO_TIPS
        "2.8.7" "O(N), where N is the length of the value"
        "key:key bit:integer [range=(start:integer [end_unit=(end:integer [unit=(BYTE | BIT)])])]"
        "Finds the first bit that is set, or that is not" => bitmaps::bitpos;
    Getbit "getbit" 3 [READONLY FAST] [BITMAP] Bitmap READ NO_TIPS
        "2.2.0" "O(1)" "key:key offset:integer" "Returns one bit of a value" => bitmaps::getbit;
    Setbit "setbit" 4 [WRITE DENYOOM] [BITMAP] Bitmap MODIFY NO_TIPS
        "2.2.0" "O(1), unless the value grows" "key:key offset:integer value:integer"
        "Sets one bit of a value and returns what it was" => bitmaps::setbit;

    // HyperLogLog.
    Pfadd "pfadd" -2 [WRITE DENYOOM FAST] [HYPERLOGLOG] Hyperloglog EXTEND NO_TIPS
        "2.8.9" "O(K) for K elements" "key:key [element]..." "Adds elements to a HyperLogLog" => hyperloglog::pfadd;
    Pfcount "pfcount" -2 [READONLY] [HYPERLOGLOG] Hyperloglog ESTIMATE_ALL NO_TIPS
        "2.8.9" "O(N), where N is the number of keys" "key:key..."
        "Estimates how many different elements were added to any of the keys" => hyperloglog::pfcount;
    Pfmerge "pfmerge" -2 [WRITE DENYOOM] [HYPERLOGLOG] Hyperloglog UNITE NO_TIPS
        "2.8.9" "O(N), where N is the number of keys" "destkey:key [sourcekey:key]..."
        "Adds the elements of other HyperLogLogs to one" => hyperloglog::pfmerge;
}
