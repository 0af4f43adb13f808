//! Users and groups of this machine, by name or number. Names are looked up in `/etc/passwd` and `/etc/group`; those of
//! a directory service are given as numbers.

use std::io;

/// Returns the number of the user that runs this process.
#[cfg(unix)]
#[must_use]
pub fn current_user_id() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns the number of a user.
///
/// # Errors
/// If there is no user with this name.
pub fn user_id(user: &str) -> io::Result<u32> {
    find("/etc/passwd", "user", user)
}

/// Returns the name of a user, or `uid 1000` for one that `/etc/passwd` does not have.
#[must_use]
pub fn user_name(id: u32) -> String {
    let entries = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    let number = id.to_string();
    let entry = entries.lines().find(|line| line.split(':').nth(2) == Some(&number));
    entry.and_then(|line| line.split(':').next()).map_or_else(|| format!("uid {id}"), ToOwned::to_owned)
}

/// Returns the name of this machine, if it has one.
#[must_use]
pub fn host_name() -> Option<String> {
    let variable = if cfg!(windows) { "COMPUTERNAME" } else { "HOSTNAME" };
    let names = [std::fs::read_to_string("/etc/hostname").ok(), std::env::var(variable).ok()];
    names.into_iter().flatten().map(|name| name.trim().to_owned()).find(|name| !name.is_empty())
}

/// Returns the number of a group.
///
/// # Errors
/// If there is no group with this name.
pub fn group_id(group: &str) -> io::Result<u32> {
    find("/etc/group", "group", group)
}

fn find(file: &str, kind: &str, name: &str) -> io::Result<u32> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    let entries = std::fs::read_to_string(file)?;
    number_of(&entries, name).ok_or_else(|| {
        io::Error::new(io::ErrorKind::NotFound, format!("{file} has no {kind} {name}; use the number of the {kind}"))
    })
}

/// Returns the third field of the line that starts with `name:`.
fn number_of(entries: &str, name: &str) -> Option<u32> {
    let fields = |line: &str| line.split(':').map(ToOwned::to_owned).collect::<Vec<_>>();
    let entry = entries.lines().map(fields).find(|fields| fields.first().is_some_and(|first| first == name))?;
    entry.get(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_or_a_number_gives_the_number() {
        let entries = "root:x:0:0:root:/root:/bin/sh\nwww-data:x:33:33::/var/www:/usr/sbin/nologin\n";
        assert_eq!(number_of(entries, "www-data"), Some(33));
        assert_eq!(number_of(entries, "www"), None);
        assert_eq!(user_id("1234").unwrap(), 1234);
        assert!(user_id("no such user").unwrap_err().to_string().contains("use the number"));
    }
}
