//! A selector: commands, key patterns and channel patterns that allow a request together.

use node_protocol::{
    command_table::{Access, CommandId, Flags},
    glob,
    glob::Case,
};

use super::{Denial, Fault, Request, commands::Commands, has_blank, shortcut::Prefix};

/// A set of permissions. See the module documentation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Selector {
    commands: Commands,
    /// `None` allows all keys.
    keys: Option<Vec<KeyPattern>>,
    /// `None` allows all channels.
    channels: Option<Vec<Vec<u8>>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct KeyPattern {
    text: Vec<u8>,
    access: Access,
    /// Whether the only special character is a final star. Most patterns are like that, and are compared faster.
    is_prefix: bool,
}

impl Selector {
    /// Creates a selector without commands and keys.
    pub(super) fn new(all_channels: bool) -> Self {
        Self { commands: Commands::new(false), keys: Some(Vec::new()), channels: (!all_channels).then(Vec::new) }
    }

    /// Creates a selector that allows everything.
    pub(super) const fn all() -> Self {
        Self { commands: Commands::new(true), keys: None, channels: None }
    }

    /// Applies a rule about commands, keys or channels.
    pub(super) fn apply(&mut self, rule: &[u8]) -> Result<(), Fault> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"allkeys" | b"~*", _) => self.keys = None,
            (b"resetkeys", _) => self.keys = Some(Vec::new()),
            (b"allchannels" | b"&*", _) => self.channels = None,
            (b"resetchannels", _) => self.channels = Some(Vec::new()),
            (b"allcommands", _) => self.commands = Commands::new(true),
            (b"nocommands", _) => self.commands = Commands::new(false),
            // Valkey 9.1 writes this into its files.
            (b"alldbs", _) => {}
            (_, [sign @ (b'+' | b'-'), name @ ..]) => self.commands.apply(*sign == b'+', name)?,
            (_, [b'~' | b'%', ..]) => self.add_keys(rule)?,
            (_, [b'&', pattern @ ..]) => {
                let channels = self.channels.as_mut().ok_or(Fault::AfterAllChannels)?;
                if has_blank(pattern) {
                    return Err(Fault::Syntax);
                }
                if !channels.iter().any(|known| known == pattern) {
                    channels.push(pattern.to_vec());
                }
            }
            _ => return Err(Fault::Syntax),
        }
        Ok(())
    }

    fn add_keys(&mut self, rule: &[u8]) -> Result<(), Fault> {
        let keys = self.keys.as_mut().ok_or(Fault::AfterAllKeys)?;
        let tilde = memchr::memchr(b'~', rule).filter(|_| !has_blank(rule)).ok_or(Fault::Syntax)?;
        let access = match &rule[..tilde].to_ascii_uppercase()[..] {
            b"" | b"%RW" | b"%WR" => Access::READ.with(Access::WRITE),
            b"%R" => Access::READ,
            b"%W" => Access::WRITE,
            _ => return Err(Fault::Syntax),
        };
        let text = &rule[tilde + 1..];
        if let Some(known) = keys.iter_mut().find(|known| known.text == text) {
            known.access = known.access.with(access);
        } else {
            let is_plain = |prefix: &[u8]| !prefix.iter().any(|byte| b"*?[\\".contains(byte));
            let is_prefix = text.strip_suffix(b"*").is_some_and(is_plain);
            keys.push(KeyPattern { text: text.to_vec(), access, is_prefix });
        }
        Ok(())
    }

    /// Checks a request.
    #[inline]
    pub(super) fn check(&self, request: &Request<'_>) -> Result<(), Denial> {
        let Request { command, args, .. } = *request;
        if !self.commands.allows(command.id, args) && !command.is(Flags::NO_AUTH) {
            return Err(Denial::Command);
        }
        if command.has_only_first_key && !command.is(Flags::PATTERNS) {
            return self.check_key(request, 1, command.keys[0].access);
        }
        command.key_accesses(args).try_for_each(|(index, most)| self.check_key(request, index, most))?;
        let (mut channels, are_patterns) = request.channels();
        if let Some(index) = channels.find(|index| !self.has_channel(&args[*index], are_patterns)) {
            return Err(Denial::Channel(index));
        }
        match request.access_to_all() {
            Some((access, denial)) if !self.has_all_keys(access) => Err(denial),
            _ => Ok(()),
        }
    }

    /// Returns the patterns that are prefixes, for a shortcut.
    pub(super) fn prefixes(&self) -> impl Iterator<Item = Prefix> {
        let all = self.keys.is_none().then_some((&b""[..], Access::READ.with(Access::WRITE)));
        let patterns = self.keys.iter().flatten().filter(|pattern| pattern.is_prefix);
        let some = patterns.map(|pattern| (&pattern.text[..pattern.text.len() - 1], pattern.access));
        all.into_iter().chain(some).map(|(text, access)| {
            Prefix::new(text, |id| self.commands.contains(id), |row| access.contains(row.keys[0].access))
        })
    }

    pub(super) const fn has_command(&self, id: CommandId) -> bool {
        self.commands.contains(id)
    }

    pub(super) fn may_read(&self, name: &[u8]) -> bool {
        self.has_key(name, Access::READ)
    }

    fn has_key(&self, name: &[u8], access: Access) -> bool {
        let allows = |pattern: &KeyPattern| pattern.access.contains(access) && pattern.matches(name);
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(allows))
    }

    fn check_key(&self, request: &Request<'_>, index: usize, most: Access) -> Result<(), Denial> {
        let is_allowed = match request.database.name_of(&request.args[index]) {
            Some(name) => self.has_key(name, request.access(most)),
            // In database 0, a name with the prefix of another database reaches the key there.
            None => self.commands.contains(CommandId::Select) && self.has_all_keys(request.access(most)),
        };
        if is_allowed { Ok(()) } else { Err(Denial::Key(index)) }
    }

    fn has_all_keys(&self, access: Access) -> bool {
        let is_all = |pattern: &KeyPattern| pattern.text == b"*" && pattern.access.contains(access);
        self.keys.as_ref().is_none_or(|keys| keys.iter().any(is_all))
    }

    /// Returns whether a channel is allowed. A pattern is only allowed if the selector has the very same.
    pub(super) fn has_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let covers = |own: &Vec<u8>| if is_pattern { own == name } else { glob::matches(own, name, Case::Sensitive) };
        self.channels.as_ref().is_none_or(|channels| channels.iter().any(covers))
    }

    pub(super) fn is_all(&self) -> bool {
        self.keys.is_none() && self.channels.is_none() && self.commands.is_all()
    }

    /// Returns the rules about commands.
    pub fn command_rules(&self) -> Vec<Vec<u8>> {
        self.commands.rules().collect()
    }

    /// Returns the rules about keys.
    pub fn key_rules(&self) -> Vec<Vec<u8>> {
        match &self.keys {
            Some(keys) if !self.has_all_keys(Access::READ.with(Access::WRITE)) => {
                keys.iter().map(KeyPattern::rule).collect()
            }
            _ => vec![b"~*".to_vec()],
        }
    }

    /// Returns the rules about channels.
    pub fn channel_rules(&self) -> Vec<Vec<u8>> {
        let Some(channels) = &self.channels else { return vec![b"&*".to_vec()] };
        channels.iter().map(|pattern| [b"&", &pattern[..]].concat()).collect()
    }

    /// Returns the rules that create this selector, in any dialect.
    pub(super) fn rules(&self) -> Vec<Vec<u8>> {
        let reset = self.channels.iter().map(|_| b"resetchannels".to_vec()).collect();
        [self.key_rules(), reset, self.channel_rules(), self.command_rules()].concat()
    }
}

impl KeyPattern {
    fn matches(&self, name: &[u8]) -> bool {
        match self.text.split_last() {
            Some((_, prefix)) if self.is_prefix => name.starts_with(prefix),
            _ => glob::matches(&self.text, name, Case::Sensitive),
        }
    }

    fn rule(&self) -> Vec<u8> {
        let start: &[u8] = match self.access {
            Access::READ => b"%R~",
            Access::WRITE => b"%W~",
            _ => b"~",
        };
        [start, &self.text].concat()
    }
}
