//! The commands for users.

rows! { $ users:
    Acl "acl" -2 [] [] Server NO_KEYS NO_TIPS
        "6.0.0" "Depends on the subcommand" "" "Manages users and their permissions" => help::container;
    AclCat "acl|cat" -2 [NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of commands" "[category]"
        "Returns the categories, or the commands of one" in shell;
    AclDeluser "acl|deluser" -3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of users and clients" "username..."
        "Deletes users in the whole region, and closes their connections" in shell;
    AclDryrun "acl|dryrun" -4 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "7.0.0" "O(N), where N is the number of arguments" "username command [arg]..."
        "Tells whether a user may send a request" in shell;
    AclGenpass "acl|genpass" -2 [NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(1)" "[bits:integer]" "Returns a random password" in shell;
    AclGetuser "acl|getuser" 3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of rules" "username" "Describes a user" in shell;
    AclHelp "acl|help" 2 [LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(1)" "" "Prints this help" => help::help;
    AclList "acl|list" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of users" "" "Returns all users with their rules" in shell;
    AclLoad "acl|load" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of users and clients" ""
        "Replaces the users of the region with those in the file of this node" in shell;
    AclLog "acl|log" -2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of entries" "[operation=(count:integer | RESET)]"
        "Returns the latest denials and failed logins of this node, or deletes that list" in shell;
    AclSave "acl|save" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of users" "" "Writes the users to the file of this node" in shell;
    AclSetuser "acl|setuser" -3 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of users and clients" "username [rule]..."
        "Creates or changes a user in the whole region" in shell;
    AclUsers "acl|users" 2 [ADMIN NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(N), where N is the number of users" "" "Returns the names of all users" in shell;
    AclWhoami "acl|whoami" 2 [NOSCRIPT LOADING STALE] [] Server NO_KEYS NO_TIPS
        "6.0.0" "O(1)" "" "Returns the user of this connection" in shell;
}
