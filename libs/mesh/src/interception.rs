//! The settings of traffic capture in the notation of Istio's `traffic.sidecar.istio.io` annotations: lists of ports, CIDR
//! blocks, interfaces and users, and the interception mode.
//!
//! Injection reads them from a pod's annotations, and `isthmus capture` from its options, so both accept the same values.

mod list;

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
    str::FromStr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

pub use self::list::{Cidr, InterfaceName, InvalidList, Item, List, Port, Selection, UnixId};

/// The annotation that makes a sidecar call its application from the pod's address, and not from loopback.
pub const CALL_FROM_POD_ADDRESS: &str = "isthmus.dev/callFromPodAddress";
/// The header by which the kubelet shows a sidecar that it has a lifecycle hook from the pod's specification.
pub const HOOK_SECRET_HEADER: &str = "isthmus-hook-secret";
/// The user and group of a sidecar. With TPROXY, also the mark of packets that it sends with a client's address.
pub const SIDECAR_ID: u32 = 1337;
/// The source address of a sidecar's IPv4 connections to its application.
pub const APPLICATION_SOURCE_V4: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 6);
/// The same for IPv6. Unlike 127.0.0.0/8, it has to be added to `lo` first.
pub const APPLICATION_SOURCE_V6: Ipv6Addr = Ipv6Addr::new(0, 0, 0, 0, 0, 0, 0, 6);

/// How long the capture rules refuse an address after [`Signal::Refuse`], so that nothing outlasts a proxy.
pub const REFUSAL_LIFETIME: Duration = Duration::from_secs(5);

/// What a proxy, which has no privileges, tells the capture rules about an address and port. It sends an empty datagram
/// there with this number as its hop limit, and the rules drop that datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// The application's new TCP connections are refused.
    Refuse = 1,
    /// They are captured again.
    Admit = 2,
}

/// How inbound connections reach the sidecar.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum InterceptionMode {
    /// By a changed destination: the application sees the sidecar's address as the client's.
    #[default]
    Redirect,
    /// By transparent proxying: the application sees the client's address. The sidecar needs the capability `NET_ADMIN`.
    Tproxy,
}

/// The value of the annotation `sidecar.istio.io/interceptionMode`: a mode, or `NONE` to capture no traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct OptionalMode(pub Option<InterceptionMode>);

/// An unknown interception mode. The message continues a sentence that begins with the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not an interception mode; write {0}")]
pub struct InvalidMode(&'static str);

impl Default for OptionalMode {
    fn default() -> Self {
        Self(Some(InterceptionMode::default()))
    }
}

impl FromStr for InterceptionMode {
    type Err = InvalidMode;

    fn from_str(text: &str) -> Result<Self, InvalidMode> {
        match text {
            "REDIRECT" => Ok(Self::Redirect),
            "TPROXY" => Ok(Self::Tproxy),
            _ => Err(InvalidMode("REDIRECT or TPROXY")),
        }
    }
}

impl FromStr for OptionalMode {
    type Err = InvalidMode;

    fn from_str(text: &str) -> Result<Self, InvalidMode> {
        if text == "NONE" {
            return Ok(Self(None));
        }
        text.parse().map(|mode| Self(Some(mode))).map_err(|_| InvalidMode("REDIRECT, TPROXY or NONE"))
    }
}

impl fmt::Display for InterceptionMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Redirect => "REDIRECT",
            Self::Tproxy => "TPROXY",
        })
    }
}

impl TryFrom<String> for OptionalMode {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error: InvalidMode| format!("{text:?} {error}"))
    }
}

impl From<OptionalMode> for String {
    fn from(OptionalMode(mode): OptionalMode) -> Self {
        mode.map_or_else(|| "NONE".into(), |mode| mode.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_annotation_can_be_none() {
        assert_eq!("NONE".parse(), Ok(OptionalMode(None)));
        assert_eq!("TPROXY".parse(), Ok(OptionalMode(Some(InterceptionMode::Tproxy))));
        assert!("NONE".parse::<InterceptionMode>().is_err());
        assert_eq!(String::from(OptionalMode(None)), "NONE");
    }
}
