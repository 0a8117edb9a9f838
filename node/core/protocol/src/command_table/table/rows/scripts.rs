//! The commands for scripts and functions.

rows! { $ scripts:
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
}
