//! The settings that were added after release 0.4.0, whose [`Config`] cannot gain fields.

use std::{path::Path, time::Duration};

use ipnet::IpNet;
use isthmus_mesh::duration;
use isthmus_runtime::config::{ConfigError, LaterKeys, WithLaterKeys, load_yaml};
use serde::de::{Error, MapAccess};

use super::Config;

/// What a sidecar can be told beyond its [`Config`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The host name of the application, which takes the place of its address. It needs a probed port.
    pub application_host: Option<String>,
    /// The port at which the application serves what is sent to the probed port.
    pub application_port: Option<u16>,
    /// The networks from which containers and other machines may call as this workload. None: all that reach a listener.
    pub application_networks: Option<Vec<IpNet>>,
    /// The time between two probes. None: a second.
    pub probe_interval: Option<Duration>,
}

impl Options {
    /// Reads a configuration file that may have options.
    ///
    /// # Errors
    /// [`ConfigError`], with file, line, field and reason.
    pub fn load_with_config(file: &Path) -> Result<(Config, Self), ConfigError> {
        load_yaml(file).map(|WithLaterKeys { config, options, .. }| (config, options))
    }
}

impl LaterKeys for Options {
    type Config = Config;

    fn read<'de, A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<bool, A::Error> {
        match key {
            "application_host" => self.application_host = map.next_value()?,
            "application_port" => self.application_port = map.next_value()?,
            "application_networks" => self.application_networks = map.next_value()?,
            "probe_interval" => {
                let interval = duration::parse(&map.next_value::<String>()?).filter(|interval| !interval.is_zero());
                let invalid = || A::Error::custom("probe_interval is not a positive duration such as 10s");
                self.probe_interval = Some(interval.ok_or_else(invalid)?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn validate(&self, config: &Config) -> Result<(), String> {
        if config.readiness_port.is_none() && (self.application_host.is_some() || self.application_port.is_some()) {
            return Err("application_host and application_port need the port of the application in probe".into());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use isthmus_runtime::config::parse_yaml;

    use super::*;

    type File = WithLaterKeys<Options>;

    const FILE: &str = "common: {mesh: mesh.local, cluster: a, locality: {region: a, zone: a}, name: db, address: 127.1.1.1, state_dir: /s}
application_host: db.example
control: control:15012
namespace: shop
service_account: db
application: 127.1.1.1
probe: 5432
";

    #[test]
    fn options_stand_among_the_other_keys_and_an_unknown_key_has_its_line() {
        let file: File = parse_yaml(Path::new("f"), FILE).unwrap();
        assert_eq!(file.options.application_host.as_deref(), Some("db.example"));
        assert_eq!(file.config.readiness_port, Some(5432));
        let error = parse_yaml::<File>(Path::new("f"), &format!("{FILE}colour: red\n")).err().unwrap().to_string();
        assert!(error.starts_with("f:8:") && error.contains("colour"), "{error}");
    }
}
