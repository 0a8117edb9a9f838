//! The settings of Redis that define users or take commands away. A node has those in a file of users.

use meridian_node::parts::users::sha256;

/// The lines `user` and `rename-command` of a redis.conf.
#[derive(Default)]
pub(super) struct Users {
    /// For each user: its name, and then its rules.
    pub(super) lines: Vec<Vec<String>>,
    pub(super) renamed: Vec<String>,
}

/// What `default` needs to do everything. Each rule has two names.
const GRANTS: [[&str; 2]; 4] = [["on", "on"], ["~*", "allkeys"], ["&*", "allchannels"], ["+@all", "allcommands"]];

impl Users {
    /// Returns whether `requirepass` alone protects the default user as well as these lines. It may give that a value.
    pub(super) fn fit_into(&self, requirepass: &mut Option<String>) -> bool {
        let Some(default) = self.lines.iter().find(|line| line[0] == "default") else { return self.renamed.is_empty() };
        let is = |rule: &String, names: &[&str]| names.iter().any(|name| rule.eq_ignore_ascii_case(name));
        let is_grant = |rule: &String| is(rule, GRANTS.as_flattened()) || is(rule, &["sanitize-payload"]);
        let has_all = GRANTS.iter().all(|names| default[1..].iter().any(|rule| is(rule, names)));
        let others: Vec<_> = default[1..].iter().filter(|rule| !is_grant(rule)).collect();
        match others[..] {
            _ if !has_all || !self.renamed.is_empty() => false,
            [only] if only.len() > 1 && only.starts_with('>') => {
                *requirepass = Some(only[1..].to_owned());
                true
            }
            // CONFIG REWRITE adds such a line.
            [only] => is(only, &["nopass"]) || requirepass.as_deref().is_some_and(|it| hashed(it) == *only),
            _ => false,
        }
    }

    /// Returns whether there is a user beside the default one.
    pub(super) fn has_others(&self) -> bool {
        self.lines.iter().any(|line| line[0] != "default")
    }

    /// Returns the file of users. No user has a command that was renamed.
    pub(super) fn file(&self, requirepass: Option<&str>) -> Result<String, String> {
        let password = requirepass.map_or_else(|| "nopass".to_owned(), hashed);
        let default = ["default", "on", &password, "~*", "&*", "+@all"].map(str::to_owned).to_vec();
        let implied = self.lines.iter().all(|line| line[0] != "default").then_some(&default);
        let mut file = String::new();
        for line in implied.into_iter().chain(&self.lines) {
            let rules = line[1..].iter().map(|rule| rule.strip_prefix('>').map_or_else(|| rule.clone(), hashed));
            let rules: Vec<_> = rules.chain(self.renamed.iter().map(|name| format!("-{name}"))).collect();
            let has_selector = rules.iter().any(|rule| rule.starts_with('('));
            if line.iter().any(|word| word.contains('\n')) || has_selector && !self.renamed.is_empty() {
                return Err(format!("the rules of the user {:?} have to be translated by hand", line[0]));
            }
            file += &format!("user {} {}\n", line[0], rules.join(" "));
        }
        Ok(file)
    }
}

/// Returns the rule that gives a user a password.
fn hashed(password: &str) -> String {
    sha256(password.as_bytes()).iter().fold("#".to_owned(), |rule, byte| format!("{rule}{byte:02x}"))
}
