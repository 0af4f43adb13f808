//! Makes the C library send the program's lookups as DNS queries, which the relay sees. nscd and systemd-resolved would
//! answer them over Unix sockets, and mDNS claims all names in `.local`.

use std::{
    fs::{self, Permissions},
    io::Write,
    os::unix::fs::PermissionsExt,
    path::Path,
};

use anyhow::Result;

use super::tool;

const NSSWITCH: &str = "/etc/nsswitch.conf";
const NSCD_SOCKET: &str = "/var/run/nscd/socket";

/// A file that has another content for the program.
pub(super) struct Replacement {
    path: &'static str,
    content: String,
}

/// Returns what has to be replaced on this machine.
pub(super) fn replacements() -> Vec<Replacement> {
    let nsswitch = fs::read_to_string(NSSWITCH).ok().and_then(|text| with_dns_first(&text));
    let nsswitch = nsswitch.map(|content| Replacement { path: NSSWITCH, content });
    let nscd = Path::new(NSCD_SOCKET).exists().then(|| Replacement { path: NSCD_SOCKET, content: String::new() });
    nsswitch.into_iter().chain(nscd).collect()
}

/// Mounts the replacements. The thread must have a mount namespace of its own.
pub(super) fn mount(replacements: &[Replacement]) -> Result<()> {
    // The mounts of root would otherwise propagate to the machine.
    tool::run("mount", "mount", &["-n", "--make-rslave", "/"].map(AsRef::as_ref))?;
    for Replacement { path, content } in replacements {
        // The mount keeps the content after the file is deleted.
        let mut file = tempfile::NamedTempFile::new()?;
        file.write_all(content.as_bytes())?;
        file.as_file().set_permissions(Permissions::from_mode(0o644))?;
        tool::run("mount", "mount", &["-n".as_ref(), "--bind".as_ref(), file.path().as_ref(), path.as_ref()])?;
    }
    Ok(())
}

/// Returns `nsswitch.conf` with DNS before the other sources, which still get the names that DNS lacks. `None`: it is so
/// already.
fn with_dns_first(text: &str) -> Option<String> {
    let sources = text.lines().find_map(hosts)?;
    if sources.split_whitespace().find(|source| *source != "files") == Some("dns") {
        return None;
    }
    let others: Vec<_> = text.lines().filter(|line| hosts(line).is_none()).collect();
    Some(format!("hosts: files dns {}\n{}\n", sources.trim(), others.join("\n")))
}

fn hosts(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix("hosts")?.trim_start().strip_prefix(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dns_is_asked_before_sources_that_swallow_local_names() {
        for sources in ["files mdns4_minimal [NOTFOUND=return] dns", "resolve [!UNAVAIL=return] files dns", "files"] {
            let changed = with_dns_first(&format!("passwd: files\nhosts:\t{sources}\n"));
            assert_eq!(changed.unwrap(), format!("hosts: files dns {sources}\npasswd: files\n"));
        }
        assert_eq!(with_dns_first("# hosts: resolve\nhosts: files dns myhostname\n"), None);
    }
}
