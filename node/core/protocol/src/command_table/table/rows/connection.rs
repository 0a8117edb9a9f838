//! The commands for the connection.

rows! { $ connection:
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
}
