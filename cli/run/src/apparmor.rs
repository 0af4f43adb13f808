//! Says how AppArmor can let this program create user namespaces. The package has `deploy/apparmor/isthmus` for that.

use std::fs;

const RESTRICTION: &str = "/proc/sys/kernel/apparmor_restrict_unprivileged_userns";

/// Returns the command that allows namespaces, if it is AppArmor that forbids them.
pub(crate) fn remedy() -> Option<String> {
    let has = |path, value| fs::read_to_string(path).is_ok_and(|text| text.trim() == value);
    // A container sees the setting of its host, but has a profile of its own and cannot load another.
    if !has(RESTRICTION, "1") || !has("/proc/self/attr/current", "unconfined") {
        return None;
    }
    install_command(std::env::current_exe().ok()?.to_str()?)
}

/// `None`: the path has a character that is special to the shell, or that would make it match other programs.
fn install_command(path: &str) -> Option<String> {
    let is_plain = path.chars().all(|c| c.is_alphanumeric() || "/._-+@ ".contains(c));
    // Each path needs a name of its own, because a profile replaces the profile with its name.
    let name = format!("isthmus{}", path.replace(|c: char| !c.is_ascii_alphanumeric(), "-"));
    let profile = format!("abi <abi/4.0>, profile {name} \"{path}\" flags=(unconfined) {{ userns, }}");
    let file = format!("/etc/apparmor.d/{name}");
    is_plain.then(|| format!("echo '{profile}' | sudo tee {file} && sudo apparmor_parser -r {file}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_covers_exactly_one_path() {
        let command = install_command("/my bin/isthmus").unwrap();
        assert!(command.contains("profile isthmus-my-bin-isthmus \"/my bin/isthmus\" flags"), "{command}");
        for path in ["/**/isthmus", "/a\"/isthmus", "/a'/isthmus", "/@{HOME}/isthmus", "/a\n/isthmus"] {
            assert_eq!(install_command(path), None);
        }
    }
}
