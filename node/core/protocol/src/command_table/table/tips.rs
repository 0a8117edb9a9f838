//! The tips with which Redis tells cluster clients how to route a command and how to unite its replies.

pub(super) const NO_TIPS: &[&str] = &[];
pub(super) const VARIES: &[&str] = &["nondeterministic_output"];
pub(super) const ORDER_VARIES: &[&str] = &["nondeterministic_output_order"];
pub(super) const SPLIT: &[&str] = &["request_policy:multi_shard"];
pub(super) const SPLIT_SUM: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];
pub(super) const SPLIT_MIN: &[&str] = &["request_policy:multi_shard", "response_policy:agg_min"];
pub(super) const SPLIT_ALL_OK: &[&str] = &["request_policy:multi_shard", "response_policy:all_succeeded"];
pub(super) const SHARDS_SUM: &[&str] = &["request_policy:all_shards", "response_policy:agg_sum"];
pub(super) const SHARDS_MIN: &[&str] = &["request_policy:all_shards", "response_policy:agg_min"];
pub(super) const SHARDS_ALL_OK: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];
pub(super) const SHARDS_VARY: &[&str] = &["request_policy:all_shards", "nondeterministic_output"];
pub(super) const SHARDS_ORDER_VARIES: &[&str] = &["request_policy:all_shards", "nondeterministic_output_order"];
pub(super) const SHARDS_SPECIAL: &[&str] =
    &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];
pub(super) const SCAN_TIPS: &[&str] = &["nondeterministic_output", "request_policy:special"];
pub(super) const SHARDS_ALL_KNOW: &[&str] = &["request_policy:all_shards", "response_policy:agg_logical_and"];
pub(super) const SHARDS_ONE_OK: &[&str] = &["request_policy:all_shards", "response_policy:one_succeeded"];
pub(super) const NODES_ALL_OK: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
pub(super) const NODES_SUM: &[&str] =
    &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"];
pub(super) const NODES_VARY: &[&str] = &["request_policy:all_nodes", "nondeterministic_output"];
pub(super) const NODES_SPECIAL: &[&str] =
    &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
