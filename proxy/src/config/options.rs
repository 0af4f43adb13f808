//! The settings that were added after release 0.4.0. Programs build the [`Config`] of that release, so it cannot gain
//! fields. In a file, the keys of both types stand side by side.

use std::{fmt, path::Path, time::Duration};

use ipnet::IpNet;
use isthmus_mesh::duration;
use isthmus_runtime::config::{ConfigError, load_yaml};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, IntoDeserializer, MapAccess, Visitor, value::MapAccessDeserializer},
};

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
        load_yaml(file).map(|File { config, options }| (config, options))
    }

    /// Reads the value of a key. Returns false if the key is no option.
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
}

/// With `#[serde(flatten)]`, unknown keys would be accepted, and errors would lose their lines.
struct File {
    config: Config,
    options: Options,
}

impl<'de> Deserialize<'de> for File {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(FileVisitor)
    }
}

struct FileVisitor;

impl<'de> Visitor<'de> for FileVisitor {
    type Value = File;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the configuration of a sidecar")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<File, A::Error> {
        let mut options = Options::default();
        let config = Config::deserialize(MapAccessDeserializer::new(WithoutOptions { map, options: &mut options }))?;
        if config.readiness_port.is_none() && (options.application_host.is_some() || options.application_port.is_some())
        {
            return Err(A::Error::custom(
                "application_host and application_port need the port of the application in probe",
            ));
        }
        Ok(File { config, options })
    }
}

/// A map from which the options are taken as they pass.
struct WithoutOptions<'a, A> {
    map: A,
    options: &'a mut Options,
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for WithoutOptions<'_, A> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(key) = self.map.next_key::<String>()? {
            if !self.options.read(&key, &mut self.map)? {
                return seed.deserialize(key.into_deserializer()).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use isthmus_runtime::config::parse_yaml;

    use super::*;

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
