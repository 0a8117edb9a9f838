//! The error reply of a request.

use std::borrow::Cow;

use node_commands::CommandError;
use node_protocol::resp::Args;

/// An error reply. It uses the text of Redis if Redis has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The error of a command on keys.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The error of a command of this crate: its code and text.
    #[error("{0}")]
    Text(Cow<'static, str>),
    /// Not a reply: the command has changed nothing, and is executed again after a wait.
    #[error("ERR the command cannot wait here")]
    Waits,
}

impl Failure {
    /// The arguments do not match the syntax.
    pub(crate) const SYNTAX: Self = Self::Command(CommandError::Syntax);
    /// An argument is not an integer.
    pub(crate) const NOT_AN_INTEGER: Self = Self::Command(CommandError::NotAnInteger);

    /// Creates an error with a constant text.
    pub(crate) const fn text(text: &'static str) -> Self {
        Self::Text(Cow::Borrowed(text))
    }

    /// Creates the error for a subcommand with more arguments than it takes.
    pub(crate) fn too_many_arguments(args: Args<'_>) -> Self {
        let (command, subcommand) =
            (String::from_utf8_lossy(&args[0]).to_uppercase(), String::from_utf8_lossy(&args[1]));
        format!("ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP.").into()
    }
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::Text(Cow::Owned(text))
    }
}
