//! The key `ingress`: true, false, or the settings of the ingresses.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail, ensure};
use isthmus_mesh::{duration, public_dns::Settings};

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
    let known = || clusters.iter().map(|cluster| &cluster.name);
    let listed = match &dns.clusters {
        Some(Shape::Map(listed)) => listed.clone(),
        Some(_) => bail!("ingress.dns.clusters: write a map such as {{us-east: ingress.us-east.example.com}}"),
        None => name_servers(&dns.zone, known()).map_err(|reason| anyhow!("ingress.dns.clusters: {reason}"))?,
    };
    for cluster in listed.keys() {
        ensure!(known().any(|name| name == cluster), "ingress.dns.clusters has {cluster}, which is not in `clusters`");
    }
    let Shape::Map(written) = &dns.names else {
        bail!("ingress.dns.names: write a map such as {{www: www.example.com}}")
    };
    let mut names = BTreeMap::new();
    for (text, host) in written {
        let name = text.parse().map_err(|reason| anyhow!("ingress.dns.names: {reason}"))?;
        // The parser has refused only keys with the same letter case.
        ensure!(names.insert(name, host.clone()).is_none(), "ingress.dns.names has {} twice", text.to_lowercase());
    }
    let ttl = dns.ttl.as_deref().map(|text| duration::parse(text).context("ingress.dns.ttl: write a time such as 20s"));
    Settings::new(dns.zone.clone(), listed, names, ttl.transpose()?).map_err(|reason| anyhow!("ingress.dns.{reason}"))
}
