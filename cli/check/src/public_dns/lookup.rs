//! Finds out what the DNS says about a zone, its name servers and its hosts.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    time::Duration,
};

use futures_util::future::join_all;
use hickory_proto::{
    op::{Message, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};
use hickory_resolver::{TokioResolver, config::ResolveHosts, net::NetError};
use isthmus_dashboard::api::PublicZone;

use super::query::{Transport, ask};

const PORT: u16 = 53;
const TIMEOUT: Duration = Duration::from_secs(3);
/// The servers of the parent that are tried, and the addresses of each name server that are asked.
const MAX_TRIED: usize = 4;
/// The aliases that are followed from a host.
const MAX_ALIASES: usize = 4;

/// All names are in lower case, without a final dot.
#[derive(Debug, Default)]
pub(super) struct Facts {
    /// The names in the NS records of the parent zone.
    pub(super) delegation: BTreeSet<String>,
    /// True if the parent has a DS record for the zone.
    pub(super) has_signer: bool,
    /// The addresses of each listed name server, and of each load balancer that has a name.
    pub(super) addresses: BTreeMap<String, BTreeSet<IpAddr>>,
    /// What is wrong at an address of a name server, as a clause.
    pub(super) faults: BTreeMap<IpAddr, String>,
    /// The chain of aliases of each host. It is missing if the resolver has failed.
    pub(super) aliases: BTreeMap<String, Vec<String>>,
    /// The hosts that are the apex of a zone, and so cannot be aliases.
    pub(super) apexes: BTreeSet<String>,
}

/// Fails with the reason if the delegation cannot be read.
pub(super) async fn facts(zone: &PublicZone) -> Result<Facts, String> {
    let mut builder =
        TokioResolver::builder_tokio().map_err(|error| format!("this machine has no resolver: {error}"))?;
    builder.options_mut().timeout = TIMEOUT;
    builder.options_mut().attempts = 1;
    // Visitors do not have this machine's file of hosts.
    builder.options_mut().use_hosts_file = ResolveHosts::Never;
    let resolver = Resolver(builder.build().map_err(|error| error.to_string())?);
    let origin = absolute(&zone.zone).ok_or("the zone has an invalid name")?;
    let mut facts = resolver.delegation(&origin).await?;

    let of_balancers = zone.name_servers.iter().flat_map(|server| &server.addresses);
    let of_balancers = of_balancers.filter(|address| address.parse::<IpAddr>().is_err());
    let names = zone.name_servers.iter().map(|server| &server.name).chain(of_balancers);
    let addresses = names.map(async |name| (name.clone(), resolver.addresses(name).await));
    facts.addresses = join_all(addresses).await.into_iter().collect();

    let of_servers = zone.name_servers.iter().filter_map(|server| facts.addresses.get(&server.name));
    let asked = of_servers.flat_map(|all| all.iter().take(MAX_TRIED));
    let faults = asked.map(async |address| Some((*address, fault(*address, &origin).await?)));
    facts.faults = join_all(faults).await.into_iter().flatten().collect();

    let hosts: BTreeSet<_> = zone.names.iter().map(|name| name.host.as_str()).collect();
    let of_hosts =
        hosts.into_iter().map(async |host| (host, resolver.aliases(host).await, resolver.is_apex(host).await));
    for (host, aliases, is_apex) in join_all(of_hosts).await {
        facts.aliases.extend(aliases.map(|aliases| (host.to_owned(), aliases)));
        facts.apexes.extend(is_apex.then(|| host.to_owned()));
    }
    Ok(facts)
}

/// Returns why an address is no name server of the zone.
async fn fault(address: IpAddr, origin: &Name) -> Option<String> {
    for (transport, protocol) in [(Transport::Udp, "UDP"), (Transport::Tcp, "TCP")] {
        match ask((address, PORT).into(), origin, RecordType::SOA, transport).await {
            Ok(response)
                if response.metadata.authoritative && response.metadata.response_code == ResponseCode::NoError => {}
            Ok(_) => return Some("answers, but is no name server of the zone".into()),
            // This machine lacks the family of the address, which says nothing about the server.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::NetworkUnreachable | io::ErrorKind::AddrNotAvailable) =>
            {
                break;
            }
            Err(_) => return Some(format!("does not answer on port {PORT} over {protocol}")),
        }
    }
    None
}

struct Resolver(TokioResolver);

impl Resolver {
    /// Returns the records that a name itself has of a type.
    async fn records(&self, name: &Name, kind: RecordType) -> Result<Vec<Record>, NetError> {
        match self.0.lookup(name.clone(), kind).await {
            Ok(found) => {
                let is_wanted = |record: &&Record| record.name == *name && record.record_type() == kind;
                Ok(found.answers().iter().filter(is_wanted).cloned().collect())
            }
            Err(error) if error.is_no_records_found() => Ok(vec![]),
            Err(error) => Err(error),
        }
    }

    async fn addresses(&self, name: &str) -> BTreeSet<IpAddr> {
        let Some(name) = absolute(name) else { return BTreeSet::new() };
        let lookups = [RecordType::A, RecordType::AAAA].map(|kind| self.0.lookup(name.clone(), kind));
        let found: Vec<_> = join_all(lookups).await.into_iter().flatten().collect();
        found.iter().flat_map(|lookup| lookup.answers()).filter_map(|record| record.data.ip_addr()).collect()
    }

    async fn aliases(&self, host: &str) -> Option<Vec<String>> {
        let mut name = absolute(host)?;
        let mut aliases = vec![];
        while aliases.len() < MAX_ALIASES {
            let records = match self.records(&name, RecordType::CNAME).await {
                Ok(records) => records,
                // The last alias may lead into the zone, whose faults have their own findings.
                Err(_) => return (!aliases.is_empty()).then_some(aliases),
            };
            let Some(RData::CNAME(alias)) = records.into_iter().next().map(|record| record.data) else { break };
            aliases.push(text(&alias));
            name = alias.0;
        }
        Some(aliases)
    }

    async fn is_apex(&self, host: &str) -> bool {
        let Some(name) = absolute(host) else { return false };
        self.records(&name, RecordType::SOA).await.is_ok_and(|records| !records.is_empty())
    }

    /// Asks the parent's own servers. A resolver would return the NS records of the ingresses, which always fit the values.
    async fn delegation(&self, origin: &Name) -> Result<Facts, String> {
        let (parent, servers) = self.parent_of(origin).await?;
        let mut addresses = vec![];
        for server in servers.iter().take(MAX_TRIED) {
            addresses.extend(self.addresses(server).await.into_iter().take(MAX_TRIED));
        }
        let responses = join_all(addresses.into_iter().map(|address| ask_parent(address, origin))).await;
        let found = responses.into_iter().flatten().next();
        found.ok_or_else(|| format!("no name server of {} answers this machine", text(&parent)))
    }

    /// Returns the closest zone above a name, and the names of its servers.
    async fn parent_of(&self, origin: &Name) -> Result<(Name, BTreeSet<String>), String> {
        let mut parent = origin.base_name();
        while !parent.is_root() {
            let records = self.records(&parent, RecordType::NS).await;
            let records =
                records.map_err(|error| format!("the name servers of {} are not found: {error}", text(&parent)))?;
            let servers = name_servers(&records, &parent);
            if !servers.is_empty() {
                return Ok((parent, servers));
            }
            parent = parent.base_name();
        }
        Err(format!("the resolver of this machine knows no zone above {}", text(origin)))
    }
}

async fn ask_parent(address: IpAddr, origin: &Name) -> Option<Facts> {
    let ask = async |kind| {
        let over = |transport| ask((address, PORT).into(), origin, kind, transport);
        let response = over(Transport::Udp).await.ok()?;
        let response: Message = if response.metadata.truncation { over(Transport::Tcp).await.ok()? } else { response };
        matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain).then_some(response)
    };
    let referral = ask(RecordType::NS).await?;
    let signers = ask(RecordType::DS).await?;
    Some(Facts {
        delegation: name_servers(referral.answers.iter().chain(&referral.authorities), origin),
        has_signer: signers.answers.iter().any(|record| record.record_type() == RecordType::DS),
        ..Facts::default()
    })
}

fn name_servers<'a>(records: impl IntoIterator<Item = &'a Record>, zone: &Name) -> BTreeSet<String> {
    let of_zone = records.into_iter().filter(|record| record.name == *zone);
    of_zone.filter_map(|record| if let RData::NS(server) = &record.data { Some(text(server)) } else { None }).collect()
}

/// The final dot keeps the resolver from trying its search domains.
fn absolute(name: &str) -> Option<Name> {
    Name::from_ascii(format!("{name}.")).ok()
}

/// Other bytes than letters, digits and hyphens are escaped, so the text is safe in a terminal.
fn text(name: &Name) -> String {
    name.to_lowercase().to_ascii().trim_end_matches('.').to_owned()
}
