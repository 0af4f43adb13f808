//! The key `ingress`: true, false, or the settings of the ingresses.

use std::{collections::BTreeMap, fmt::Display, str::FromStr};

use anyhow::{Context, Result, anyhow, bail, ensure};
use isthmus_mesh::{
    duration,
    name::ClusterName,
    public_dns::{
        DomainName, Settings,
        internal::{Field, checked_settings},
    },
};
use serde_saphyr::Spanned;

use super::{
    format::{DnsEntry, DnsHosts, IngressEntry},
    shapes::Shape,
    source::{Mistake, at, at_given},
};
use crate::{plan::ClusterPlan, public_dns::name_servers};

pub(super) fn is_wanted(entry: &Shape<String, IngressEntry>) -> Result<bool> {
    match entry {
        Shape::Map(_) => Ok(true),
        Shape::Text(text) if text == "true" || text == "false" => Ok(text == "true"),
        _ => bail!("`ingress` is true, false, or has the field `dns`"),
    }
}

pub(super) fn zone(entry: &Shape<String, IngressEntry>, clusters: &[ClusterPlan]) -> Result<Option<Settings>, Mistake> {
    let Shape::Map(entry) = entry else { return Ok(None) };
    entry.dns.as_ref().map(|dns| settings(&dns.value, clusters)).transpose()
}

fn settings(dns: &DnsEntry, clusters: &[ClusterPlan]) -> Result<Settings, Mistake> {
    let known = || clusters.iter().map(|cluster| &cluster.name);
    let zone: DomainName = at(&dns.zone, |text| parse("zone", text))?;
    let listed = match &dns.clusters {
        Some(hosts) => Hosts::<ClusterName>::read("clusters", hosts, "{us-east: ingress.us-east.example.com}")?,
        // The default follows from the zone, so its mistakes are shown there.
        None => Hosts {
            entries: at(&dns.zone, |_| {
                name_servers(&zone, known()).map_err(|reason| anyhow!("ingress.dns.clusters: {reason}"))
            })?,
            lines: BTreeMap::new(),
            line: dns.zone.referenced.line(),
        },
    };
    if let Some(cluster) = listed.entries.keys().find(|cluster| known().all(|name| name != *cluster)) {
        let reason = anyhow!("ingress.dns.clusters has {cluster}, which is not in `clusters`");
        return Err(Mistake { line: listed.line_of(cluster), reason });
    }
    let names = Hosts::<DomainName>::read("names", &dns.names, "{www: www.example.com}")?;
    let ttl = at_given(&dns.ttl, |text| duration::parse(text).context("ingress.dns.ttl: write a time such as 20s"))?;
    checked_settings(zone, listed.entries.clone(), names.entries.clone(), ttl).map_err(|invalid| {
        let line = match (&invalid.field, &dns.ttl) {
            (Field::Clusters, _) => listed.line,
            (Field::Cluster(cluster), _) => listed.line_of(cluster),
            (Field::Names, _) => names.line,
            (Field::Name(name), _) => names.line_of(name),
            (Field::Ttl, Some(ttl)) => ttl.referenced.line(),
            _ => dns.zone.referenced.line(),
        };
        Mistake { line, reason: anyhow!("ingress.dns.{}", invalid.message) }
    })
}

/// A map whose values are hosts, with the line of each entry.
struct Hosts<Key> {
    entries: BTreeMap<Key, DomainName>,
    lines: BTreeMap<Key, u64>,
    /// The line of the map as a whole.
    line: u64,
}

impl<Key: Clone + Ord + FromStr<Err: Display>> Hosts<Key> {
    fn read(field: &str, written: &Spanned<DnsHosts>, example: &str) -> Result<Self, Mistake> {
        let line = written.referenced.line();
        let Shape::Map(map) = &written.value else {
            return Err(Mistake { line, reason: anyhow!("ingress.dns.{field}: write a map such as {example}") });
        };
        let mut in_order: Vec<_> = map.iter().collect();
        in_order.sort_by_key(|(_, host)| host.referenced.line());
        let mut hosts = Self { entries: BTreeMap::new(), lines: BTreeMap::new(), line };
        for (text, host) in in_order {
            at(host, |host_text| {
                let key: Key = parse(field, text)?;
                // The parser has refused only keys with the same letter case.
                ensure!(!hosts.entries.contains_key(&key), "ingress.dns.{field} has {} twice", text.to_lowercase());
                hosts.entries.insert(key.clone(), parse(field, host_text)?);
                hosts.lines.insert(key, host.referenced.line());
                Ok(())
            })?;
        }
        Ok(hosts)
    }

    fn line_of(&self, key: &Key) -> u64 {
        self.lines.get(key).copied().unwrap_or(self.line)
    }
}

fn parse<T: FromStr<Err: Display>>(field: &str, text: &str) -> Result<T> {
    text.parse().map_err(|reason| anyhow!("ingress.dns.{field}: {reason}"))
}
