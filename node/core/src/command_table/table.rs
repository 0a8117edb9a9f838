//! The rows of the command table.
//!
//! A row has these fields: variant, name, arity, flags, categories that do not follow from the flags, group, keys,
//! tips; then the first version with the command, its complexity, its arguments (the notation is described in the
//! module `syntax`) and a summary. The variants of [`CommandId`] number the rows, so a row is found by its id without a
//! search.
//!
//! A row ends with its implementation:
//! - `=> file::function`: a function in [`crate::command`].
//! - `hot => file::function`: the same for a frequent command, whose call is part of the server's loop.
//! - `in shell`: the command needs a connection or the server. It is a variant of
//!   [`ShellCommand`](crate::command::ShellCommand), which the shell matches.

use super::{Categories, Command, Flags, Group, KeySpec, keys, lookup};

const NO_KEYS: &[KeySpec] = &[];
const READ: &[KeySpec] = &[KeySpec::one(1, &["RO", "access"])];
const LOOK: &[KeySpec] = &[KeySpec::one(1, &["RO"])];
const LOOK_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RO"])];
const PUT: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"])];
const PUT_NEW: &[KeySpec] = &[KeySpec::one(1, &["OW", "insert"])];
const PUT_OR_GET: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "update", "variable_flags"])];
const MODIFY: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "update"])];
const PATCH: &[KeySpec] = &[KeySpec::one(1, &["RW", "update"])];
const EXTEND: &[KeySpec] = &[KeySpec::one(1, &["RW", "insert"])];
const TAKE: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "delete"])];
const MODIFY_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RW", "access", "update"])];
const MERGE_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RW", "update"])];
const READ_ALL: &[KeySpec] = &[KeySpec::every(1, &["RO", "access"])];
const LOOK_ALL: &[KeySpec] = &[KeySpec::every(1, &["RO"])];
const REMOVE_ALL: &[KeySpec] = &[KeySpec::every(1, &["RM", "delete"])];
const PUT_PAIRS: &[KeySpec] = &[KeySpec::every(2, &["OW", "update"])];
const PUT_NEW_PAIRS: &[KeySpec] = &[KeySpec::every(2, &["OW", "insert"])];
const MOVE: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "delete"]), KeySpec::one(2, &["OW", "update"])];
const MOVE_NEW: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "delete"]), KeySpec::one(2, &["OW", "insert"])];
const RUN: &[KeySpec] = &[KeySpec::counted(3, &["RW", "access", "update"])];
const RUN_READING: &[KeySpec] = &[KeySpec::counted(3, &["RO", "access"])];
const DUPLICATE: &[KeySpec] = &[KeySpec::one(1, &["RO", "access"]), KeySpec::one(2, &["OW", "update"])];
const SHRINK: &[KeySpec] = &[KeySpec::one(1, &["RW", "delete"])];
const STORE: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"]), KeySpec::range(2, -1, &["RO", "access"])];
const READ_COUNTED: &[KeySpec] = &[KeySpec::counted(2, &["RO", "access"])];
const STORE_WITHIN: &[KeySpec] = &[KeySpec::one(1, &["RW", "update"]), KeySpec::range(2, -1, &["RO", "access"])];
const TRANSFER: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "delete"]), KeySpec::one(2, &["RW", "insert"])];
const AWAIT_COUNTED: &[KeySpec] = &[KeySpec::counted(3, &["RW", "access", "delete"])];
const TAKE_FIRST: &[KeySpec] = &[KeySpec::range(1, -2, &["RW", "access", "delete"])];
const STORE_COUNTED: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"]), KeySpec::counted(3, &["RO", "access"])];
const TAKE_COUNTED: &[KeySpec] = &[KeySpec::counted(2, &["RW", "access", "delete"])];
const STORE_ONE: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"]), KeySpec::one(2, &["RO", "access"])];
const REMOVE: &[KeySpec] = &[KeySpec::one(1, &["RM", "delete"])];
const REMOVE_IF: &[KeySpec] = &[KeySpec::one(1, &["RW", "delete", "variable_flags"])];
const READ_TWO: &[KeySpec] = &[KeySpec::range(1, 1, &["RO", "access"])];
const PUT_COUNTED_PAIRS: &[KeySpec] = &[KeySpec::counted_pairs(2, &["OW", "update"])];
const STORE_SECOND: &[KeySpec] = &[KeySpec::one(2, &["OW", "update"]), KeySpec::range(3, -1, &["RO", "access"])];
const ESTIMATE_ALL: &[KeySpec] = &[KeySpec::every(1, &["RW", "access"])];
const UNITE: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "insert"]), KeySpec::range(2, -1, &["RO", "access"])];
const SORT: &[KeySpec] = &[READ[0], KeySpec::destination("STORE", 2)];
const AROUND_POINT: &[KeySpec] = &[READ[0], KeySpec::destination("STORE", 6), KeySpec::destination("STOREDIST", 6)];
const AROUND_MEMBER: &[KeySpec] = &[READ[0], KeySpec::destination("STORE", 5), KeySpec::destination("STOREDIST", 5)];

const NO_TIPS: &[&str] = &[];
const VARIES: &[&str] = &["nondeterministic_output"];
const ORDER_VARIES: &[&str] = &["nondeterministic_output_order"];
const SPLIT: &[&str] = &["request_policy:multi_shard"];
const SPLIT_SUM: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];
const SPLIT_MIN: &[&str] = &["request_policy:multi_shard", "response_policy:agg_min"];
const SPLIT_ALL_OK: &[&str] = &["request_policy:multi_shard", "response_policy:all_succeeded"];
const SHARDS_SUM: &[&str] = &["request_policy:all_shards", "response_policy:agg_sum"];
const SHARDS_MIN: &[&str] = &["request_policy:all_shards", "response_policy:agg_min"];
const SHARDS_ALL_OK: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];
const SHARDS_VARY: &[&str] = &["request_policy:all_shards", "nondeterministic_output"];
const SHARDS_ORDER_VARIES: &[&str] = &["request_policy:all_shards", "nondeterministic_output_order"];
const SHARDS_SPECIAL: &[&str] = &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
const SCAN_TIPS: &[&str] = &["nondeterministic_output", "request_policy:special"];
const SHARDS_ALL_KNOW: &[&str] = &["request_policy:all_shards", "response_policy:agg_logical_and"];
const SHARDS_ONE_OK: &[&str] = &["request_policy:all_shards", "response_policy:one_succeeded"];
const NODES_ALL_OK: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
const NODES_SUM: &[&str] = &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"];
const NODES_VARY: &[&str] = &["request_policy:all_nodes", "nondeterministic_output"];
const NODES_SPECIAL: &[&str] = &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];

macro_rules! table {
    ($(
        $id:ident $name:literal $arity:literal [$($flag:ident)*] [$($category:ident)*]
        $group:ident $keys:ident $tips:ident
            $since:literal $complexity:literal $syntax:literal $summary:literal
            $(in $shell:ident)? $(hot => $hot:path)? $(=> $function:path)?;
    )*) => {
        /// The id of a command: its index in [`TABLE`], without gaps. Containers and subcommands have one each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u16)]
        pub enum CommandId {
            $(#[doc = $summary] $id,)*
        }

        const ROWS: [Command; [$($name),*].len()] = [$(Command {
            id: CommandId::$id,
            name: $name,
            arity: $arity,
            flags: Flags::NONE$(.with(Flags::$flag))*,
            extra_categories: Categories::NONE$(.with(Categories::$category))*,
            group: Group::$group,
            keys: $keys,
            tips: $tips,
            since: $since,
            complexity: $complexity,
            syntax: $syntax,
            summary: $summary,
            subcommand_count: 0,
            has_odd_name: lookup::is_odd($name),
            has_only_first_key: keys::is_only_first($keys),
        }),*];

        /// Calls the macro `$define` with the ids and implementations of the rows, by their kind.
        macro_rules! implementations {
            ($define:ident) => {
                $define! {
                    hot: [$($($id => $hot,)?)*]
                    others: [$($($id => $function,)?)*]
                    shell: [$($($id in $shell,)?)*]
                }
            };
        }
        pub(crate) use implementations;
    };
}

/// All commands, in the order of [`CommandId`].
pub static TABLE: [Command; ROWS.len()] = count_subcommands(ROWS);

/// Computes for each container how many of the rows after it are its subcommands.
const fn count_subcommands(mut rows: [Command; ROWS.len()]) -> [Command; ROWS.len()] {
    let mut container = 0;
    while container < rows.len() {
        let mut next = container + 1;
        while next < rows.len() && is_in(rows[next].name, rows[container].name) {
            next += 1;
        }
        rows[container].subcommand_count = (next - container - 1) as u8;
        container = next;
    }
    rows
}

/// Returns whether `name` is the full name of a subcommand of `container`.
const fn is_in(name: &str, container: &str) -> bool {
    let (name, container) = (name.as_bytes(), container.as_bytes());
    if name.len() <= container.len() || name[container.len()] != b'|' {
        return false;
    }
    let mut at = 0;
    while at < container.len() {
        if name[at] != container[at] {
            return false;
        }
        at += 1;
    }
    true
}

table! {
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

    // Hashes.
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

    // Sets.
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

    // Lists.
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

    // Keys of any type.
    Copy "copy" -3 [WRITE DENYOOM] [KEYSPACE] Generic DUPLICATE NO_TIPS
        "6.2.0" "O(1)" "source:key destination:key [DB destination-db:integer] [REPLACE]"
        "Copies the value of a key to another key" hot => rename::copy;
    Del "del" -2 [WRITE] [KEYSPACE] Generic REMOVE_ALL SPLIT_SUM
        "1.0.0" "O(N), where N is the number of keys" "key:key..." "Deletes keys" hot => key::del;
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

    // The connection.
    Auth "auth" -2 [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY] [CONNECTION] Connection NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "[username] password" "Authenticates the connection" in shell;
    Client "client" -2 [] [] Connection NO_KEYS NO_TIPS
        "2.4.0" "Depends on the subcommand" "" "Shows and changes client connections" => help::container;
    ClientGetname "client|getname" 2 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "2.6.9" "O(1)" "" "Returns the name of this connection" in shell;
    ClientCaching "client|caching" 3 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.0.0" "O(1)" "mode=(YES | NO)" "Includes or excludes the reads of the next command from tracking" in shell;
    ClientGetredir "client|getredir" 2 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.0.0" "O(1)" "" "Returns the client that gets the invalidations of this connection" in shell;
    ClientHelp "client|help" 2 [LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    ClientId "client|id" 2 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Returns the number of this connection" in shell;
    ClientInfo "client|info" 2 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS VARIES
        "6.2.0" "O(1)" "" "Describes this connection" in shell;
    ClientKill "client|kill" -3 [ADMIN NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "2.4.0" "O(N), where N is the number of connections"
        "filter=(address | new-format=(ID client-id:integer | TYPE type=(NORMAL | MASTER | SLAVE | REPLICA | PUBSUB) | \
            USER username | ADDR address | LADDR address | SKIPME yes-no)...)"
        "Closes connections" in shell;
    ClientList "client|list" -2 [ADMIN NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS VARIES
        "2.4.0" "O(N), where N is the number of connections"
        "[TYPE type=(NORMAL | MASTER | REPLICA | PUBSUB)] [ID client-id:integer...]" "Describes connections" in shell;
    ClientNoEvict "client|no-evict" 3 [ADMIN NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "7.0.0" "O(1)" "enabled=(ON | OFF)" "Exempts this connection from being closed for memory" in shell;
    ClientNoTouch "client|no-touch" 3 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "7.2.0" "O(1)" "enabled=(ON | OFF)" "Accepted, but has no effect" in shell;
    ClientPause "client|pause" -3 [ADMIN NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "2.9.50" "O(1)" "timeout:integer [mode=(WRITE | ALL)]" "Suspends the processing of commands for a time"
        in shell;
    ClientReply "client|reply" 3 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "3.2.0" "O(1)" "on_off_skip=(ON | OFF | SKIP)" "Sets whether the server replies to this connection" in shell;
    ClientSetinfo "client|setinfo" 4 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "7.2.0" "O(1)" "attr=(LIB-NAME libname | LIB-VER libver)" "Names the library behind this connection" in shell;
    ClientSetname "client|setname" 3 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "2.6.9" "O(1)" "connection-name" "Names this connection" in shell;
    ClientTracking "client|tracking" -3 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.0.0" "O(1)"
        "status=(ON | OFF) [REDIRECT client-id:integer] [PREFIX prefix]... [BCAST] [OPTIN] [OPTOUT] [NOLOOP]"
        "Asks for invalidations of the keys that this connection reads" in shell;
    ClientTrackinginfo "client|trackinginfo" 2 [NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.2.0" "O(1)" "" "Returns how this connection tracks its reads" in shell;
    ClientUnblock "client|unblock" -3 [ADMIN NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "client-id:integer [timeout_error=(TIMEOUT | ERROR)]" "Unblocks a waiting connection" in shell;
    ClientUnpause "client|unpause" 2 [ADMIN NOSCRIPT LOADING STALE] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.2.0" "O(N), where N is the number of waiting connections" "" "Ends what CLIENT PAUSE began" in shell;
    Echo "echo" 2 [LOADING STALE FAST] [CONNECTION] Connection NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "message" "Returns its argument" in shell;
    Hello "hello" -1 [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.0.0" "O(1)"
        "[arguments=(protover:integer [AUTH username_password=(username password)] [SETNAME clientname])]"
        "Agrees on the protocol, and describes the server" in shell;
    Ping "ping" -1 [FAST] [CONNECTION] Connection NO_KEYS SHARDS_ALL_OK
        "1.0.0" "O(1)" "[message]" "Returns PONG, or its argument" in shell;
    Quit "quit" -1 [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY] [CONNECTION] Connection NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "" "Closes the connection" in shell;
    Reset "reset" 1 [NOSCRIPT LOADING STALE FAST NO_AUTH ALLOW_BUSY] [CONNECTION] Connection NO_KEYS NO_TIPS
        "6.2.0" "O(1)" "" "Resets the state of the connection" in shell;
    Select "select" 2 [LOADING STALE FAST] [CONNECTION] Connection NO_KEYS NO_TIPS
        "1.0.0" "O(1)" "index:integer" "Chooses the database of this connection" in shell;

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
    Role "role" 1 [NOSCRIPT LOADING STALE FAST] [ADMIN DANGEROUS] Server NO_KEYS NO_TIPS
        "2.8.12" "O(1)" "" "Returns whether the node is a primary or a replica, and its replicas or primary" in shell;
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

    // Scripts and functions.
    Eval "eval" -3 [NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS MOVABLEKEYS] [SCRIPTING] Scripting RUN NO_TIPS
        "2.6.0" "Depends on the script" "script numkeys:integer [key:key]... [arg]..." "Runs a Lua script" in shell;
    EvalRo "eval_ro" -3 [READONLY NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS MOVABLEKEYS] [SCRIPTING]
        Scripting RUN_READING NO_TIPS
        "7.0.0" "Depends on the script" "script numkeys:integer [key:key]... [arg]..."
        "Runs a Lua script that only reads" in shell;
    Evalsha "evalsha" -3 [NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS MOVABLEKEYS] [SCRIPTING] Scripting RUN NO_TIPS
        "2.6.0" "Depends on the script" "sha1 numkeys:integer [key:key]... [arg]..."
        "Runs a Lua script that the node knows by its digest" in shell;
    EvalshaRo "evalsha_ro" -3 [READONLY NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS MOVABLEKEYS] [SCRIPTING]
        Scripting RUN_READING NO_TIPS
        "7.0.0" "Depends on the script" "sha1 numkeys:integer [key:key]... [arg]..."
        "Runs a Lua script that the node knows by its digest and that only reads" in shell;
    Fcall "fcall" -3 [NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS MOVABLEKEYS] [SCRIPTING] Scripting RUN NO_TIPS
        "7.0.0" "Depends on the function" "function numkeys:integer [key:key]... [arg]..."
        "Calls a function of a library" in shell;
    FcallRo "fcall_ro" -3 [READONLY NOSCRIPT STALE SKIP_MONITOR NO_MANDATORY_KEYS MOVABLEKEYS] [SCRIPTING]
        Scripting RUN_READING NO_TIPS
        "7.0.0" "Depends on the function" "function numkeys:integer [key:key]... [arg]..."
        "Calls a function of a library that only reads" in shell;
    Function "function" -2 [] [] Scripting NO_KEYS NO_TIPS
        "7.0.0" "Depends on the subcommand" "" "Manages libraries of functions" => help::container;
    FunctionDelete "function|delete" 3 [WRITE NOSCRIPT] [SCRIPTING] Scripting NO_KEYS SHARDS_ALL_OK
        "7.0.0" "O(1)" "library-name" "Deletes a library and its functions" in shell;
    FunctionDump "function|dump" 2 [NOSCRIPT] [SCRIPTING] Scripting NO_KEYS NO_TIPS
        "7.0.0" "O(N), where N is the number of libraries" "" "Returns all libraries, for FUNCTION RESTORE" in shell;
    FunctionFlush "function|flush" -2 [WRITE NOSCRIPT] [SCRIPTING] Scripting NO_KEYS SHARDS_ALL_OK
        "7.0.0" "O(N), where N is the number of libraries" "[async=(ASYNC | SYNC)]" "Deletes all libraries" in shell;
    FunctionHelp "function|help" 2 [LOADING STALE] [SCRIPTING] Scripting NO_KEYS NO_TIPS
        "7.0.0" "O(1)" "" "Prints this help" => help::help;
    FunctionKill "function|kill" 2 [NOSCRIPT ALLOW_BUSY] [SCRIPTING] Scripting NO_KEYS SHARDS_ONE_OK
        "7.0.0" "O(1)" "" "Ends a function that is running and has written nothing" in shell;
    FunctionList "function|list" -2 [NOSCRIPT] [SCRIPTING] Scripting NO_KEYS ORDER_VARIES
        "7.0.0" "O(N), where N is the number of functions" "[LIBRARYNAME library-name-pattern] [WITHCODE]"
        "Returns the libraries and their functions" in shell;
    FunctionLoad "function|load" -3 [WRITE DENYOOM NOSCRIPT] [SCRIPTING] Scripting NO_KEYS SHARDS_ALL_OK
        "7.0.0" "O(1), considering compilation time" "[REPLACE] function-code" "Adds a library" in shell;
    FunctionRestore "function|restore" -3 [WRITE DENYOOM NOSCRIPT] [SCRIPTING] Scripting NO_KEYS SHARDS_ALL_OK
        "7.0.0" "O(N), where N is the number of libraries" "serialized-value [policy=(FLUSH | APPEND | REPLACE)]"
        "Adds the libraries of a dump" in shell;
    FunctionStats "function|stats" 2 [NOSCRIPT ALLOW_BUSY] [SCRIPTING] Scripting NO_KEYS SHARDS_SPECIAL
        "7.0.0" "O(1)" "" "Returns the function that is running, and how many there are" in shell;
    Script "script" -2 [] [] Scripting NO_KEYS NO_TIPS
        "2.6.0" "Depends on the subcommand" "" "Manages the scripts that the node knows" => help::container;
    ScriptDebug "script|debug" 3 [NOSCRIPT] [SCRIPTING] Scripting NO_KEYS NO_TIPS
        "3.2.0" "O(1)" "mode=(YES | SYNC | NO)" "Refused except for NO: there is no debugger" in shell;
    ScriptExists "script|exists" -3 [NOSCRIPT] [SCRIPTING] Scripting NO_KEYS SHARDS_ALL_KNOW
        "2.6.0" "O(N), where N is the number of digests" "sha1..." "Returns which scripts the node knows" in shell;
    ScriptFlush "script|flush" -2 [NOSCRIPT] [SCRIPTING] Scripting NO_KEYS NODES_ALL_OK
        "2.6.0" "O(N), where N is the number of scripts" "[async=(ASYNC | SYNC)]" "Forgets all scripts" in shell;
    ScriptHelp "script|help" 2 [LOADING STALE] [SCRIPTING] Scripting NO_KEYS NO_TIPS
        "5.0.0" "O(1)" "" "Prints this help" => help::help;
    ScriptKill "script|kill" 2 [NOSCRIPT ALLOW_BUSY] [SCRIPTING] Scripting NO_KEYS SHARDS_ONE_OK
        "2.6.0" "O(1)" "" "Ends a script that is running and has written nothing" in shell;
    ScriptLoad "script|load" 3 [NOSCRIPT STALE] [SCRIPTING] Scripting NO_KEYS NODES_ALL_OK
        "2.6.0" "O(N), where N is the length of the script" "script" "Remembers a script, and returns its digest"
        in shell;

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
    ClusterMyid "cluster|myid" 2 [STALE] [] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Returns the id of this node" in shell;
    ClusterMyshardid "cluster|myshardid" 2 [STALE] [] Cluster NO_KEYS VARIES
        "7.2.0" "O(1)" "" "Returns the id of this node's shard" in shell;
    ClusterNodes "cluster|nodes" 2 [STALE] [] Cluster NO_KEYS VARIES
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
    ClusterShards "cluster|shards" 2 [STALE] [] Cluster NO_KEYS VARIES
        "7.0.0" "O(N), where N is the number of nodes" "" "Returns the shards with their slots and nodes" in shell;
    ClusterSlaves "cluster|slaves" 3 [ADMIN STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of replicas" "node-id" "The former name of CLUSTER REPLICAS" in shell;
    ClusterSlots "cluster|slots" 2 [STALE] [] Cluster NO_KEYS VARIES
        "3.0.0" "O(N), where N is the number of nodes" "" "Returns the runs of slots with their nodes" in shell;
    Readonly "readonly" 1 [LOADING STALE FAST] [CONNECTION] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Lets this connection read from a replica" in shell;
    Readwrite "readwrite" 1 [LOADING STALE FAST] [CONNECTION] Cluster NO_KEYS NO_TIPS
        "3.0.0" "O(1)" "" "Ends the mode that READONLY began" in shell;

    // The other regions.
    Psubscribe "psubscribe" -2 [PUBSUB NOSCRIPT LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.0.0" "O(K) for K names" "pattern:pattern..." "Listens to the channels that match patterns" in shell;
    Publish "publish" 3 [PUBSUB LOADING STALE FAST] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.0.0" "O(N + P) for N subscribers and P patterns" "channel message"
        "Sends a message to the subscribers of a channel" in shell;
    Pubsub "pubsub" -2 [] [] Pubsub NO_KEYS NO_TIPS
        "2.8.0" "Depends on the subcommand" "" "Reports subscriptions" => help::container;
    PubsubChannels "pubsub|channels" -2 [PUBSUB LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.8.0" "O(N) for N channels" "[pattern:pattern]" "Lists the channels that have a subscriber" in shell;
    PubsubHelp "pubsub|help" 2 [LOADING STALE] [] Pubsub NO_KEYS NO_TIPS
        "6.2.0" "O(1)" "" "Prints this help" => help::help;
    PubsubNumpat "pubsub|numpat" 2 [PUBSUB LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.8.0" "O(1)" "" "Counts the patterns that have a subscriber" in shell;
    PubsubNumsub "pubsub|numsub" -2 [PUBSUB LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.8.0" "O(K) for K names" "[channel]..." "Counts the subscribers of channels" in shell;
    PubsubShardchannels "pubsub|shardchannels" -2 [PUBSUB LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "7.0.0" "O(N) for N channels" "[pattern:pattern]" "Lists the sharded channels that have a subscriber" in shell;
    PubsubShardnumsub "pubsub|shardnumsub" -2 [PUBSUB LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "7.0.0" "O(K) for K names" "[shardchannel]..." "Counts the subscribers of sharded channels" in shell;
    Punsubscribe "punsubscribe" -1 [PUBSUB NOSCRIPT LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.0.0" "O(K) for K names" "[pattern:pattern]..." "Stops listening to patterns" in shell;
    Spublish "spublish" 3 [PUBSUB LOADING STALE FAST] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "7.0.0" "O(N) for N subscribers" "shardchannel message"
        "Sends a message to the subscribers of a sharded channel" in shell;
    Ssubscribe "ssubscribe" -2 [PUBSUB NOSCRIPT LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "7.0.0" "O(K) for K names" "shardchannel..." "Listens to sharded channels" in shell;
    Subscribe "subscribe" -2 [PUBSUB NOSCRIPT LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.0.0" "O(K) for K names" "channel..." "Listens to channels" in shell;
    Sunsubscribe "sunsubscribe" -1 [PUBSUB NOSCRIPT LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "7.0.0" "O(K) for K names" "[shardchannel]..." "Stops listening to sharded channels" in shell;
    Unsubscribe "unsubscribe" -1 [PUBSUB NOSCRIPT LOADING STALE] [PUBSUB] Pubsub NO_KEYS NO_TIPS
        "2.0.0" "O(K) for K names" "[channel]..." "Stops listening to channels" in shell;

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
    CacheLargest "cache|largest" -2 [READONLY ADMIN ALL_KEYS] [] Cache NO_KEYS SHARDS_VARY
        "0.2.0" "O(N), where N is the number of keys over 2 KiB" "[count:integer]"
        "Returns the keys of this node that take most memory" => keyspace_wide::largest;
    CacheMget "cache|mget" -4 [WRITE MOVABLEKEYS] [STRING] Cache RUN VARIES
        "0.2.0" "O(N), where N is the number of keys"
        "numkeys:integer key:key... [WAIT wait-ms:integer] [TIMEOUT timeout-ms:integer] [BETA factor:double]"
        "Returns what CACHE GET does for each key" in shell;
    CacheMset "cache|mset" -6 [WRITE DENYOOM MOVABLEKEYS] [STRING] Cache RUN NO_TIPS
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
        "0.3.0" "O(1)" "what=(REPLICAS | REGIONS | TOKEN) argument timeout:integer"
        "Waits like WAIT, REGION WAIT or REGION AWAIT, but only for the slots of this node, and names these" in shell;
    RegionConflicts "region|conflicts" -2 [LOADING STALE] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of entries" "[what=(count:integer | RESET)]"
        "Returns the latest writes that lost against a concurrent write, or deletes that list" in shell;
    RegionDigest "region|digest" -6 [READONLY ADMIN NO_MULTI] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of keys in the slots, some thousand at a time"
        "first-slot:integer last-slot:integer at-ms:integer cursor:integer [parts=(SPAN slots:integer | BUCKETS \
         buckets:integer)]"
        "Returns digests of slots of this node, for a comparison with another region" in shell;
    RegionFetch "region|fetch" 3 [READONLY ADMIN] [] Region LOOK_SECOND NO_TIPS
        "0.1.0" "O(1)" "key:key" "Returns the record of a key: its stamp, its state, its expiry and its value" in shell;
    RegionHelp "region|help" 2 [LOADING STALE] [] Region NO_KEYS NO_TIPS
        "0.1.0" "O(1)" "" "Prints this help" => help::help;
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
    RegionStatus "region|status" 2 [LOADING STALE] [] Region NO_KEYS VARIES
        "0.1.0" "O(N), where N is the number of regions" "" "Describes the links to other regions" in shell;
    RegionToken "region|token" 2 [] [CONNECTION] Region NO_KEYS VARIES
        "0.1.0" "O(1)" "" "Returns a token that covers the earlier writes of this node" in shell;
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
