//! Reads configuration files. A file is valid as a whole, or it is refused with file, line, field and reason.
//!
//! `${NAME}` in a file stands for an environment variable. So all pods of a role can share one file, and their
//! environment holds what differs.

mod admin;
mod enrolment;
mod environment;
#[doc(hidden)]
pub mod internal;

use std::{
    net::{IpAddr, Ipv4Addr},
    path::{Path, PathBuf},
};

use isthmus_types::{
    name::{ClusterName, Locality, MeshDomain},
    service_address,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::{
    admin::{AdminSettings, CommandAccess},
    enrolment::{EnrolmentSource, PodEnrolment},
};
#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::config::{LaterKeys, WithLaterKeys};

/// The largest configuration file that is read, in bytes.
const MAX_FILE: u64 = 1024 * 1024;

/// The settings that every role has, under `common:` in its configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Common {
    /// The domain of the mesh.
    pub mesh: MeshDomain,
    /// The name of the local cluster.
    pub cluster: ClusterName,
    /// The region and zone of this process.
    pub locality: Locality,
    /// The name of the process or workload, unique in the cluster.
    pub name: String,
    /// The address of its well-known ports.
    pub address: IpAddr,
    /// The directory for its state. It is created if it is missing.
    pub state_dir: PathBuf,
    /// The source of its first certificate. Control needs none, because it contains the CA.
    #[serde(default)]
    pub enrolment: Option<EnrolmentSource>,
    /// The admin port: its address, and who may send commands. In a pod it is the loopback address.
    #[serde(default)]
    pub admin: Option<AdminSettings>,
    /// The log filter, such as `info` or `info,isthmus_gateway=debug`. The default is `info`.
    #[serde(default)]
    pub log: Option<String>,
}

impl Common {
    /// Returns the address of the admin port.
    #[must_use]
    pub fn admin_address(&self) -> IpAddr {
        self.admin.as_ref().and_then(|admin| admin.address).unwrap_or_else(|| self.local_address())
    }

    /// Returns the address of the ports that serve this machine only. It is `address` if only this machine can reach
    /// that. Otherwise it is the address in 127.0.0.0/8 with the same last three bytes, so that processes with an address
    /// each do not meet: 127.1.2.3 for 10.1.2.3.
    #[must_use]
    pub fn local_address(&self) -> IpAddr {
        let last_bytes = match self.address {
            IpAddr::V4(address) => {
                let [first, rest @ ..] = address.octets();
                if [service_address::LOOPBACK, service_address::NAMESPACES].contains(&first) {
                    return self.address;
                }
                rest
            }
            IpAddr::V6(address) if address.is_loopback() => return self.address,
            IpAddr::V6(address) => {
                let [.., a, b, c] = address.octets();
                [a, b, c]
            }
        };
        let [a, b, c] = last_bytes;
        // 0.0.0.0 and :: have no last bytes.
        if last_bytes == [0; 3] { Ipv4Addr::LOCALHOST.into() } else { Ipv4Addr::new(127, a, b, c).into() }
    }
}

/// The reason for which a configuration file is refused.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read configuration {file}", file = .file.display())]
    Unreadable {
        /// The path of the file.
        file: PathBuf,
        /// The error of the system.
        #[source]
        source: std::io::Error,
    },
    /// The content is not valid; the reason names the field.
    #[error("{file}:{line}: {reason}", file = .file.display())]
    Invalid {
        /// The path of the file.
        file: PathBuf,
        /// The line, counted from 1; 0 if it is not known.
        line: u64,
        /// The field and its fault.
        reason: String,
    },
}

/// Reads the configuration of a role from a YAML file.
///
/// # Errors
/// [`ConfigError`], with file, line, field and reason.
pub fn load_yaml<T: DeserializeOwned>(path: impl AsRef<Path>) -> Result<T, ConfigError> {
    let path = path.as_ref();
    parse_yaml(path, &load_text(path)?)
}

/// Reads the text of a configuration file and expands its variables.
///
/// # Errors
/// As [`load_yaml`].
pub fn load_text(path: &Path) -> Result<String, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable { file: path.to_owned(), source };
    let length = std::fs::metadata(path).map_err(unreadable)?.len();
    if length > MAX_FILE {
        let reason = format!("the file has {length} bytes; at most {MAX_FILE} are read");
        return Err(ConfigError::Invalid { file: path.to_owned(), line: 0, reason });
    }
    let text = std::fs::read_to_string(path).map_err(unreadable)?;
    let text = environment::expand(&text, |name| std::env::var(name).ok());
    text.map_err(|(line, reason)| ConfigError::Invalid { file: path.to_owned(), line, reason })
}

/// Reads a configuration from text. `path` is used in errors.
///
/// # Errors
/// [`ConfigError::Invalid`].
pub fn parse_yaml<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T, ConfigError> {
    // Templates often put quotes around numbers and booleans.
    let options = serde_saphyr::options! { strict_booleans: true, coerce_quoted_scalars: true };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| ConfigError::Invalid {
        file: path.to_owned(),
        line: error.location().map_or(0, |at| at.line()),
        reason: error.without_snippet().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "mesh: mesh.local\ncluster: us-east\nlocality: {region: us-east, zone: us-east-a}\nname: x\n\
                        address: 127.1.1.1\nstate_dir: /s\nenrolment: /e\n";

    #[test]
    fn an_invalid_file_is_refused_with_line_and_field() {
        let common: Common = parse_yaml(Path::new("f"), GOOD).unwrap();
        assert_eq!(common.cluster.as_str(), "us-east");
        let error = parse_yaml::<Common>(Path::new("f.yaml"), &format!("{GOOD}colour: red\n")).unwrap_err().to_string();
        assert!(error.starts_with("f.yaml:8:") && error.contains("colour"), "{error}");
        let invalid = GOOD.replace("us-east\nlocality", "US_EAST\nlocality");
        let error = parse_yaml::<Common>(Path::new("f.yaml"), &invalid).unwrap_err().to_string();
        assert!(error.contains("US_EAST") && error.contains("a cluster name"), "{error}");
    }

    #[test]
    fn numbers_and_booleans_may_have_quotes() {
        let values: (u16, bool) = parse_yaml(Path::new("f"), "['8080', \"true\"]").unwrap();
        assert_eq!(values, (8080, true));
    }

    #[test]
    fn ports_for_this_machine_are_on_loopback() {
        let local = |address: &str| {
            let common: Common = parse_yaml(Path::new("f"), &GOOD.replace("127.1.1.1", address)).unwrap();
            assert_eq!(common.admin_address(), common.local_address());
            common.local_address().to_string()
        };
        assert_eq!(local("127.1.1.1"), "127.1.1.1");
        assert_eq!(local("241.1.1.1"), "241.1.1.1", "a local mesh in network namespaces");
        assert_eq!(local("10.1.2.3"), "127.1.2.3");
        assert_eq!(local("\"::1\""), "::1");
        assert_eq!(local("\"2001:db8::a01:203\""), "127.1.2.3");
        assert_eq!(local("0.0.0.0"), "127.0.0.1");
    }

    #[test]
    fn the_error_for_a_missing_file_has_its_name() {
        let error = load_yaml::<Common>("/nowhere/at-all.yaml").unwrap_err().to_string();
        assert!(error.contains("/nowhere/at-all.yaml"), "{error}");
    }
}
