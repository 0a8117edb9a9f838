//! Where the keys of commands are, and what the commands do with them. The rows of the table name these.

use crate::command_table::KeySpec;

pub(super) const NO_KEYS: &[KeySpec] = &[];
pub(super) const READ: &[KeySpec] = &[KeySpec::one(1, &["RO", "access"])];
pub(super) const LOOK: &[KeySpec] = &[KeySpec::one(1, &["RO"])];
pub(super) const LOOK_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RO"])];
pub(super) const PUT: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"])];
pub(super) const PUT_NEW: &[KeySpec] = &[KeySpec::one(1, &["OW", "insert"])];
pub(super) const PUT_OR_GET: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "update", "variable_flags"])];
pub(super) const MODIFY: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "update"])];
pub(super) const PATCH: &[KeySpec] = &[KeySpec::one(1, &["RW", "update"])];
pub(super) const EXTEND: &[KeySpec] = &[KeySpec::one(1, &["RW", "insert"])];
pub(super) const TAKE: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "delete"])];
pub(super) const MODIFY_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RW", "access", "update"])];
pub(super) const MERGE_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RW", "update"])];
pub(super) const MERGE_COUNTED: &[KeySpec] = &[KeySpec::counted(3, &["RW", "update"])];
pub(super) const READ_ALL: &[KeySpec] = &[KeySpec::every(1, &["RO", "access"])];
pub(super) const LOOK_ALL: &[KeySpec] = &[KeySpec::every(1, &["RO"])];
pub(super) const REMOVE_ALL: &[KeySpec] = &[KeySpec::every(1, &["RM", "delete"])];
pub(super) const PUT_PAIRS: &[KeySpec] = &[KeySpec::every(2, &["OW", "update"])];
pub(super) const PUT_NEW_PAIRS: &[KeySpec] = &[KeySpec::every(2, &["OW", "insert"])];
pub(super) const MOVE: &[KeySpec] = &[KeySpec::one(1, &["RW", "access", "delete"]), KeySpec::one(2, &["OW", "update"])];
pub(super) const MOVE_NEW: &[KeySpec] =
    &[KeySpec::one(1, &["RW", "access", "delete"]), KeySpec::one(2, &["OW", "insert"])];
pub(super) const RUN: &[KeySpec] = &[KeySpec::counted(3, &["RW", "access", "update"])];
pub(super) const RUN_READING: &[KeySpec] = &[KeySpec::counted(3, &["RO", "access"])];
pub(super) const DUPLICATE: &[KeySpec] = &[KeySpec::one(1, &["RO", "access"]), KeySpec::one(2, &["OW", "update"])];
pub(super) const SHRINK: &[KeySpec] = &[KeySpec::one(1, &["RW", "delete"])];
pub(super) const STORE: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"]), KeySpec::range(2, -1, &["RO", "access"])];
pub(super) const READ_COUNTED: &[KeySpec] = &[KeySpec::counted(2, &["RO", "access"])];
pub(super) const STORE_WITHIN: &[KeySpec] =
    &[KeySpec::one(1, &["RW", "update"]), KeySpec::range(2, -1, &["RO", "access"])];
pub(super) const TRANSFER: &[KeySpec] =
    &[KeySpec::one(1, &["RW", "access", "delete"]), KeySpec::one(2, &["RW", "insert"])];
pub(super) const AWAIT_COUNTED: &[KeySpec] = &[KeySpec::counted(3, &["RW", "access", "delete"])];
pub(super) const TAKE_FIRST: &[KeySpec] = &[KeySpec::range(1, -2, &["RW", "access", "delete"])];
pub(super) const STORE_COUNTED: &[KeySpec] =
    &[KeySpec::one(1, &["OW", "update"]), KeySpec::counted(3, &["RO", "access"])];
pub(super) const TAKE_COUNTED: &[KeySpec] = &[KeySpec::counted(2, &["RW", "access", "delete"])];
pub(super) const STORE_ONE: &[KeySpec] = &[KeySpec::one(1, &["OW", "update"]), KeySpec::one(2, &["RO", "access"])];
pub(super) const REMOVE: &[KeySpec] = &[KeySpec::one(1, &["RM", "delete"])];
pub(super) const REMOVE_IF: &[KeySpec] = &[KeySpec::one(1, &["RW", "delete", "variable_flags"])];
pub(super) const READ_TWO: &[KeySpec] = &[KeySpec::range(1, 1, &["RO", "access"])];
pub(super) const PUT_COUNTED_PAIRS: &[KeySpec] = &[KeySpec::counted_pairs(2, &["OW", "update"])];
pub(super) const STORE_SECOND: &[KeySpec] =
    &[KeySpec::one(2, &["OW", "update"]), KeySpec::range(3, -1, &["RO", "access"])];
pub(super) const ESTIMATE_ALL: &[KeySpec] = &[KeySpec::every(1, &["RW", "access"])];
pub(super) const UNITE: &[KeySpec] =
    &[KeySpec::one(1, &["RW", "access", "insert"]), KeySpec::range(2, -1, &["RO", "access"])];
pub(super) const SORT: &[KeySpec] = &[READ[0], KeySpec::destination("STORE", 2)];
pub(super) const AROUND_POINT: &[KeySpec] =
    &[READ[0], KeySpec::destination("STORE", 6), KeySpec::destination("STOREDIST", 6)];
pub(super) const AROUND_MEMBER: &[KeySpec] =
    &[READ[0], KeySpec::destination("STORE", 5), KeySpec::destination("STOREDIST", 5)];
pub(super) const READ_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RO", "access"])];
pub(super) const EXTEND_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RW", "insert"])];
pub(super) const SHRINK_SECOND: &[KeySpec] = &[KeySpec::one(2, &["RW", "delete"])];
pub(super) const READ_STREAMS: &[KeySpec] = &[KeySpec::half_after("STREAMS", 1, &["RO", "access"])];
pub(super) const CONSUME_STREAMS: &[KeySpec] = &[KeySpec::half_after("STREAMS", 4, &["RO", "access"])];
