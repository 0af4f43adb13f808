//! The options that say what is captured, named after Istio's annotations.

use clap::{Args, Command, FromArgMatches};
use isthmus_mesh::interception::{
    Cidr, InterceptionMode, InterfaceName, InvalidList, Item, List, Port, Selection, UnixId,
};

use crate::error::Error;

/// The options of `isthmus capture` and of the gate.
#[derive(Debug, Args)]
#[command(about = None, long_about = None)]
pub struct Options {
    /// Capture inbound connections with REDIRECT, or with TPROXY to preserve the client's address
    #[arg(long, value_name = "MODE", default_value = "REDIRECT", value_parser = parse_mode)]
    pub interception_mode: InterceptionMode,
    /// Capture inbound connections to these ports; * means all
    #[arg(long, value_name = "PORTS", default_value = "*", value_parser = parse_selection::<Port>)]
    pub include_inbound_ports: Selection<Port>,
    /// Exclude inbound connections to these ports, in addition to the sidecar's own
    #[arg(long, value_name = "PORTS", default_value = "", value_parser = parse_list::<Port>)]
    pub exclude_inbound_ports: List<Port>,
    /// Capture outbound connections to these ports, whatever their address
    #[arg(long, value_name = "PORTS", default_value = "", value_parser = parse_list::<Port>)]
    pub include_outbound_ports: List<Port>,
    /// Exclude outbound connections to these ports; 53 also excludes DNS
    #[arg(long, value_name = "PORTS", default_value = "", value_parser = parse_list::<Port>)]
    pub exclude_outbound_ports: List<Port>,
    /// Capture outbound connections to these CIDR blocks; * means all
    #[arg(
        long,
        value_name = "CIDRS",
        default_value = "*",
        alias = "include-outbound-ipranges",
        value_parser = parse_selection::<Cidr>
    )]
    pub include_outbound_ip_ranges: Selection<Cidr>,
    /// Exclude outbound connections to these CIDR blocks
    #[arg(
        long,
        value_name = "CIDRS",
        default_value = "",
        alias = "exclude-outbound-ipranges",
        value_parser = parse_list::<Cidr>
    )]
    pub exclude_outbound_ip_ranges: List<Cidr>,
    /// Exclude traffic of these interfaces
    #[arg(long, value_name = "NAMES", default_value = "", value_parser = parse_list::<InterfaceName>)]
    pub exclude_interfaces: List<InterfaceName>,
    /// Exclude outbound traffic of these users; the sidecar's must be among them
    #[arg(long, value_name = "IDS", default_value = "1337", value_parser = parse_list::<UnixId>)]
    pub exclude_users: List<UnixId>,
    /// Exclude outbound traffic of these groups
    #[arg(long, value_name = "IDS", default_value = "1337", value_parser = parse_list::<UnixId>)]
    pub exclude_groups: List<UnixId>,
    /// Exclude DNS queries
    #[arg(long)]
    pub no_dns: bool,
    /// Capture DNS queries to every server, and not only those to the nameservers in /etc/resolv.conf
    #[arg(long, conflicts_with = "no_dns")]
    pub capture_all_dns: bool,
}

impl Options {
    /// Reads the options of a gate.
    ///
    /// # Errors
    /// [`Error::Options`].
    pub fn parse(options: &[String]) -> Result<Self, Error> {
        let command = Self::augment_args(Command::new("wait").no_binary_name(true).disable_help_flag(true));
        let parsed = command.try_get_matches_from(options).and_then(|matches| Self::from_arg_matches(&matches));
        parsed.map_err(|error| {
            let text = error.to_string();
            Error::Options(text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned())
        })
    }
}

fn parse_mode(text: &str) -> Result<InterceptionMode, &'static str> {
    text.parse().map_err(|_| "write REDIRECT or TPROXY")
}

fn parse_list<T: Item>(text: &str) -> Result<List<T>, String> {
    text.parse().map_err(|error: InvalidList| error.detail())
}

fn parse_selection<T: Item>(text: &str) -> Result<Selection<T>, String> {
    text.parse().map_err(|error: InvalidList| error.detail())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_options_of_a_gate_can_only_say_what_is_captured() {
        for option in ["--help", "--print", "--with=nft", "--exclude-interfaces=a\" accept; flush ruleset", "x"] {
            let error = Options::parse(&[option.to_owned()]).unwrap_err().to_string();
            assert!(
                error.starts_with("the options of traffic capture are invalid: ") && !error.contains('\n'),
                "{error}"
            );
        }
    }
}
