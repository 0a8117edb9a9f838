//! What all containers have in common: the subcommand HELP, and a row of their own.

use node_protocol::command_table::{find, write_help};

use super::{Call, CommandError, Done};

/// `<container> HELP`
///
/// # Errors
/// None for a request that the command table has resolved.
pub fn help(call: &mut Call<'_, '_, '_>) -> Done {
    write_help(find(&call.args[0]).ok_or(CommandError::Syntax)?, call.reply);
    Ok(())
}

/// A container without a subcommand. Its arity already refuses such a request.
///
/// # Errors
/// Always [`CommandError::Syntax`].
pub fn container(_: &mut Call<'_, '_, '_>) -> Done {
    Err(CommandError::Syntax)
}
