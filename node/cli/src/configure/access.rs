//! How clients get into a new region: over TLS, and as one of three users.
//!
//! One authority signs the certificates that all nodes show to clients. Its key is not in the folder of the other
//! authorities, because each new node needs a certificate for its host, and that folder may be locked away.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
};

use meridian_node::parts::users::sha256;
use operator::authority::{Authority, write_secret};

use super::{
    certificates::AuthorityError,
    files::{TLS, USERS},
    fleet::Region,
    folder::{
        folders, {self},
    },
};

/// The user of applications.
pub(super) const APP: &str = "app";
/// The user of operators, and of the printed commands.
pub(super) const OPERATOR: &str = "operator";

/// The users with their permissions. Clients need INFO and ROLE to connect, and caching libraries KEYS and SORT.
const PERMISSIONS: [(&str, &str); 3] = [
    (APP, "~* &* +@all -@dangerous +info +role +keys +sort +sort_ro"),
    (OPERATOR, "~* &* +@all"),
    (
        "monitor",
        "resetchannels -@all +ping +select +info +role +dbsize +config|get +client|list +client|setname +client|setinfo \
         +cluster|info +cluster|nodes +cluster|shards +cluster|slots +latency|latest +latency|histogram +memory|stats \
         +slowlog|len +time +region|status +region|lag",
    ),
];

/// Returns a new password, as the text of its file.
pub(super) fn password() -> String {
    hex(rand::random_iter().take(20)) + "\n"
}

fn hex(bytes: impl Iterator<Item = u8>) -> String {
    bytes.map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the file with the password of a user.
pub(super) fn password_file(dir: &Path, region: &Region, user: &str) -> PathBuf {
    dir.join(region.name.as_str()).join("passwords").join(user)
}

/// Writes the passwords of a new region, and gives each node the file of users, which has only their hashes.
pub(super) fn write_users(dir: &Path, region: &Region) -> anyhow::Result<()> {
    folder::create(&password_file(dir, region, ""))?;
    let mut text = String::new();
    for (user, permissions) in PERMISSIONS {
        let password = password();
        write_secret(&password_file(dir, region, user), &password)?;
        _ = writeln!(text, "user {user} on #{} {permissions}", hex(sha256(password.trim_end().as_bytes()).into_iter()));
    }
    folders(dir, region).0.iter().try_for_each(|node| write_secret(&node.join(USERS), &text))
}

/// Returns the files of the authority: the certificate that clients trust, and its key.
pub(super) fn authority_files(dir: &Path) -> [PathBuf; 2] {
    ["clients-ca.pem", "clients-ca.key"].map(|name| dir.join(name))
}

/// Checks that the authority is at hand, if clients of these regions trust it.
///
/// # Errors
/// [`AuthorityError::MissingForClients`]
pub(super) fn check_authority<'r>(
    dir: &Path,
    regions: impl IntoIterator<Item = &'r Region>,
) -> Result<(), AuthorityError> {
    let is_needed = regions.into_iter().any(Region::has_tls);
    let missing = authority_files(dir).into_iter().find(|file| is_needed && !file.exists());
    missing.map_or(Ok(()), |file| Err(AuthorityError::MissingForClients(file)))
}

/// Makes the certificates that a region's nodes from the index `first` on show to clients. Creates a missing authority.
pub(super) fn certify(dir: &Path, region: &Region, first: usize) -> anyhow::Result<()> {
    if !region.has_tls() {
        return Ok(());
    }
    let [cert, key] = authority_files(dir);
    let open = if key.exists() { Authority::open } else { Authority::create_to_keep };
    let authority = open("Meridian clients", &cert, &key)?;
    for (folder, node) in folders(dir, region).0.iter().zip(&region.nodes).skip(first) {
        let [cert, key] = TLS.map(|name| folder.join(name));
        authority.certify_host(node.host(), &cert, &key)?;
    }
    Ok(())
}
