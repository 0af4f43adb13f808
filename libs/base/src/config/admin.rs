//! The setting `common.admin`: who may use the admin port. It is an address, or a map with the address and more.

use std::{fmt, net::IpAddr};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, MapAccess, Visitor, value::MapAccessDeserializer},
};

/// The settings of the admin port and of the admin socket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AdminSettings {
    /// The address of port 15000. None: an address that only this machine can reach.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// Where commands are accepted. None: as [`AdminSettings::accepts_commands_on_tcp`] says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commands: Option<CommandAccess>,
    /// A group, by name or number, that may use the admin socket too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// Where a process accepts requests that change something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CommandAccess {
    /// On the Unix socket in its state directory.
    Socket,
    /// On port 15000, from everybody who can connect to it.
    Tcp,
}

impl AdminSettings {
    /// Returns true if port 15000 accepts commands. In a pod it does if it listens on loopback: only `kubectl
    /// port-forward` and the containers of the pod get there, and Kubernetes decides who may use them.
    #[must_use]
    pub fn accepts_commands_on_tcp(&self, is_in_pod: bool) -> bool {
        match self.commands {
            Some(access) => access == CommandAccess::Tcp,
            None => is_in_pod && self.address.is_some_and(|address| address.is_loopback()),
        }
    }
}

impl From<IpAddr> for AdminSettings {
    fn from(address: IpAddr) -> Self {
        Self { address: Some(address), ..Self::default() }
    }
}

/// The map form.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Fields {
    address: Option<IpAddr>,
    commands: Option<CommandAccess>,
    group: Option<String>,
}

impl<'de> Deserialize<'de> for AdminSettings {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AddressOrMap)
    }
}

struct AddressOrMap;

impl<'de> Visitor<'de> for AddressOrMap {
    type Value = AdminSettings;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an IP address, or a map with `address`, `commands` and `group`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<AdminSettings, E> {
        text.parse::<IpAddr>().map(Into::into).map_err(|_| E::invalid_value(de::Unexpected::Str(text), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<AdminSettings, A::Error> {
        let Fields { address, commands, group } = Fields::deserialize(MapAccessDeserializer::new(map))?;
        Ok(AdminSettings { address, commands, group })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::parse_yaml;

    fn parse(text: &str) -> Result<Option<AdminSettings>, String> {
        #[derive(Deserialize)]
        struct File {
            admin: Option<AdminSettings>,
        }
        parse_yaml::<File>(Path::new("f"), text).map(|file| file.admin).map_err(|error| error.to_string())
    }

    #[test]
    fn the_setting_is_an_address_or_a_map() {
        let loopback: IpAddr = "127.0.0.1".parse().unwrap();
        assert_eq!(parse("admin: 127.0.0.1").unwrap(), Some(loopback.into()));
        let map = parse("admin: {commands: tcp, group: \"100\"}").unwrap().unwrap();
        assert_eq!((map.commands, map.group.as_deref()), (Some(CommandAccess::Tcp), Some("100")));
        assert_eq!(parse("admin:").unwrap(), None);
        assert!(parse("admin: somewhere").unwrap_err().contains("an IP address, or a map"));
        assert!(parse("admin: {port: 1}").unwrap_err().contains("port"));
    }

    #[test]
    fn commands_are_accepted_on_tcp_if_configured_and_on_loopback_in_pods() {
        let on = |address: &str| AdminSettings::from(address.parse::<IpAddr>().unwrap());
        assert!(on("127.0.0.1").accepts_commands_on_tcp(true));
        assert!(!on("10.0.0.1").accepts_commands_on_tcp(true));
        assert!(!on("127.0.0.1").accepts_commands_on_tcp(false));
        assert!(!AdminSettings::default().accepts_commands_on_tcp(true));
        let tcp = AdminSettings { commands: Some(CommandAccess::Tcp), ..AdminSettings::default() };
        assert!(tcp.accepts_commands_on_tcp(false));
    }
}
