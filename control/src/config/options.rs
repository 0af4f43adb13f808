//! The settings that were added after release 0.4.0, whose [`Config`] cannot gain fields.

use std::path::Path;

use isthmus_mesh::public_dns::Settings;
use isthmus_runtime::config::{
    ConfigError,
    internal::{ExtraKeys, WithExtraKeys},
    load_yaml,
};
use serde::de::MapAccess;

use super::Config;

/// What control can be told beyond its [`Config`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The zone for which the built-in ingress answers queries. `None`: it opens no port for DNS.
    pub public_dns: Option<Settings>,
}

impl Options {
    /// Reads a configuration file that may have options.
    ///
    /// # Errors
    /// [`ConfigError`], with file, line, field and reason.
    pub fn load_with_config(file: &Path) -> Result<(Config, Self), ConfigError> {
        load_yaml(file).map(|WithExtraKeys { config, options, .. }| (config, options))
    }
}

impl ExtraKeys for Options {
    type Config = Config;

    fn read<'de, A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<bool, A::Error> {
        match key {
            "public_dns" => self.public_dns = map.next_value()?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn validate(&self, config: &Config) -> Result<(), String> {
        let cluster = &config.common.cluster;
        match &self.public_dns {
            Some(settings) if !settings.clusters.contains_key(cluster) => Err(format!(
                "public_dns.clusters does not list this cluster, {cluster}; list it, or remove public_dns here"
            )),
            _ => Ok(()),
        }
    }
}
