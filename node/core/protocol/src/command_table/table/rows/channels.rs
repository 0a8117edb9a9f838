//! The commands for channels.

rows! { $ channels:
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

}
