//! The commands of Redis's modules, which are out of scope. Their error says so, after the words by which clients
//! recognize an unknown command.

use node_core::{
    command_table::Rejection,
    resp::{Args, Reply},
};

/// What precedes the dot in the commands of common modules.
const FAMILIES: [&str; 11] = ["bf", "cf", "cms", "ft", "_ft", "graph", "json", "rg", "tdigest", "topk", "ts"];

/// The most bytes of a name that the error repeats.
const NAME_BYTES_MAX: usize = 128;

/// Writes the error for a request that names no command, or has the wrong number of arguments.
#[cold]
pub(crate) fn reject(rejection: Rejection, args: Args<'_>, reply: &mut Reply<'_>) {
    let name = args.get(0).map(|name| &name[..name.len().min(NAME_BYTES_MAX)]).unwrap_or_default();
    let family = name.iter().position(|byte| *byte == b'.').map(|dot| &name[..dot]);
    let is_family = |family: &[u8]| FAMILIES.iter().any(|known| family.eq_ignore_ascii_case(known.as_bytes()));
    if name.eq_ignore_ascii_case(b"module") || family.is_some_and(is_family) {
        let name = name.escape_ascii();
        reply
            .error(format_args!("ERR unknown command '{name}', modules and their types are out of scope for Meridian"));
    } else {
        rejection.write(args, reply);
    }
}

#[cfg(test)]
mod tests {
    use crate::server::testing::{Client, lone_worker};

    #[test]
    fn what_meridian_lacks_on_purpose_gets_an_honest_answer() {
        let worker = lone_worker();
        let out_of_scope =
            |name| format!("-ERR unknown command '{name}', modules and their types are out of scope for Meridian");
        Client::of(&worker).gives(&[
            ("MODULE LIST", &out_of_scope("MODULE")),
            ("json.set k $ 1", &out_of_scope("json.set")),
            ("FT.\r\n", &out_of_scope(r"FT.\r\n")),
            ("TS", "-ERR unknown command 'TS', with args beginning with:"),
            ("WAITAOF 0 1 0", "*2 :0 :0"),
            ("WAITAOF 1 0 0", "-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."),
            ("WAITAOF 0 0 -1", "-ERR timeout is negative"),
        ]);
    }
}
