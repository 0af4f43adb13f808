//! Makes the C library send the program's lookups as DNS queries, which the relay sees. nscd and systemd-resolved would
//! answer them over Unix sockets, and mDNS claims all names in `.local`.
//!
//! It also puts a search domain of the mesh first. Without it, the relay would see the same query for `db` as for
//! `db.corp.example`.

use std::{fs, path::Path};

use super::mounts::Replacement;

const NSSWITCH: &str = "/etc/nsswitch.conf";
const NSCD_SOCKET: &str = "/var/run/nscd/socket";
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Returns the first search domain of a program in a namespace of the mesh.
pub(crate) fn search_domain(namespace: &str) -> String {
    format!("{namespace}.svc")
}

/// Returns what has to be replaced on this machine, apart from `resolv.conf`.
pub(super) fn replacements() -> Vec<Replacement> {
    let nsswitch = fs::read_to_string(NSSWITCH).ok().and_then(|text| with_dns_first(&text));
    let nsswitch = nsswitch.map(|text| Replacement { path: NSSWITCH.into(), content: text.into() });
    let nscd = Path::new(NSCD_SOCKET).exists().then(|| Replacement { path: NSCD_SOCKET.into(), content: vec![] });
    nsswitch.into_iter().chain(nscd).collect()
}

/// Returns the program's `resolv.conf`. `None`: the machine has no such file.
pub(super) fn resolv_conf(namespace: &str) -> Option<Replacement> {
    let content = fs::read(RESOLV_CONF).ok()?;
    let hostname = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let text = with_first_domain(&String::from_utf8_lossy(&content), &search_domain(namespace), &hostname);
    Some(Replacement { path: RESOLV_CONF.into(), content: text.into() })
}

/// Returns the search domains of [`resolv_conf`], for a program that cannot be given that file.
pub(crate) fn search_list(namespace: &str) -> Option<String> {
    String::from_utf8_lossy(&resolv_conf(namespace)?.content).lines().find_map(domains).map(Into::into)
}

/// The last line `search` or `domain` counts. Without either, resolvers search the domain of the host name.
fn with_first_domain(text: &str, first: &str, hostname: &str) -> String {
    let of_hostname = hostname.split_once('.').map(|(_, domain)| domain);
    let later = text.lines().rev().find_map(domains).or(of_hostname).unwrap_or_default();
    let search = format!("search {first} {}", later.trim());
    let others = text.lines().filter(|line| domains(line).is_none());
    others.chain([search.trim_end(), ""]).collect::<Vec<_>>().join("\n")
}

fn domains(line: &str) -> Option<&str> {
    let (keyword, domains) = line.split_once([' ', '\t'])?;
    ["search", "domain"].contains(&keyword).then_some(domains)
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
    fn the_search_domains_of_the_machine_follow_that_of_the_mesh() {
        let changed = |text, hostname| with_first_domain(text, "shop.svc", hostname);
        assert_eq!(changed("domain a\nsearch\tb c\nnameserver ::1", "pc.d\n"), "nameserver ::1\nsearch shop.svc b c\n");
        assert_eq!(changed("# search a\n", "pc.d\n"), "# search a\nsearch shop.svc d\n");
        assert_eq!(changed("", "pc\n"), "search shop.svc\n");
    }

    #[test]
    fn dns_is_asked_before_sources_that_swallow_local_names() {
        for sources in ["files mdns4_minimal [NOTFOUND=return] dns", "resolve [!UNAVAIL=return] files dns", "files"] {
            let changed = with_dns_first(&format!("passwd: files\nhosts:\t{sources}\n"));
            assert_eq!(changed.unwrap(), format!("hosts: files dns {sources}\npasswd: files\n"));
        }
        assert_eq!(with_dns_first("# hosts: resolve\nhosts: files dns myhostname\n"), None);
    }
}
