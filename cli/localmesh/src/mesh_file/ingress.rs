//! The key `ingress`: true, false, or the settings of the ingresses.

use anyhow::{Result, bail, ensure};
use isthmus_mesh::public_dns::Settings;

use super::{
    format::{DnsEntry, IngressEntry},
    shapes::Shape,
    source::{Mistake, at_given},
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
    at_given(&entry.dns, |dns| settings(dns, clusters))
}

fn settings(dns: &DnsEntry, clusters: &[ClusterPlan]) -> Result<Settings> {
    let names = || clusters.iter().map(|cluster| &cluster.name);
    let in_section = |reason| anyhow::anyhow!("ingress.dns.{reason}");
    let listed = match &dns.clusters {
        Some(listed) => listed.clone(),
        None => name_servers(&dns.zone, names()).map_err(|reason| in_section(format!("clusters: {reason}")))?,
    };
    for cluster in listed.keys() {
        ensure!(names().any(|name| name == cluster), "ingress.dns.clusters has {cluster}, which is not in `clusters`");
    }
    Settings::new(dns.zone.clone(), listed, dns.names.clone(), dns.ttl).map_err(in_section)
}
