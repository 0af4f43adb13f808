//! Compiles Telemetry objects and the mesh configuration into one resource for the mesh and one for each namespace that
//! has objects. Of two objects for the same workloads the older one counts, as in Istio.

mod overlaps;
mod targets;

use std::{borrow::Cow, collections::BTreeMap};

use isthmus_mesh::{
    model::{Resource, Telemetry},
    telemetry::{
        MeshConfig,
        provider::Signal,
        spec::{ProviderRef, TelemetrySpec},
    },
};

pub(super) use self::overlaps::Overlaps;
use super::{
    Inputs,
    finding::{Finding, Kind},
    inputs::{
        local_objects::LocalObjects,
        located::Located,
        mesh_config::mesh_config,
        root_namespaces::{RootNamespaces, why_not_default},
        workload_changes::WorkloadChanges,
        workloads::Workloads,
    },
};
use crate::resource::Body;

/// Objects of one namespace. Its sidecars get them in one message.
const MAX_OBJECTS: usize = 100;

type Entry<'a> = (&'a Located, Cow<'a, TelemetrySpec>);

/// Returns the resources and the findings.
pub(super) fn compile(
    inputs: &Inputs<'_>,
    objects: &LocalObjects,
    workloads: &Workloads,
    changes: &WorkloadChanges,
    overlaps: &mut Overlaps,
) -> (Vec<Resource>, Vec<Finding>) {
    let mut findings = vec![];
    let config = mesh_config(objects, &mut findings).unwrap_or(&inputs.local_cluster.mesh_config);
    let config = &config.for_proxies();
    let namespaces = active_objects(objects, &mut findings);
    let selectors = namespaces.iter().map(|(namespace, entries)| (*namespace, selectors(entries)));
    findings.extend(overlaps.update(selectors, workloads, changes));
    let general = |namespace: &str| namespaces.get(namespace)?.iter().find(|(_, spec)| is_general(spec));
    let roots = RootNamespaces::new(config);
    let mut defaults = roots.iter().filter_map(general);
    let default = defaults.next();
    if let (Some((first, _)), Some((second, _))) = (default, defaults.next()) {
        let reason = why_not_default(&first.describe(), second.namespace());
        findings.push(second.finding(Kind::TakesPrecedence, "metadata.namespace", reason));
    }
    let root = default.map(|(_, spec)| &**spec);
    let mut resources = vec![];
    if root.is_some() || !config.is_default() {
        let general = config.default_config.tracing.with_custom_tags(root.cloned());
        resources.push(Telemetry { config: Some(config.clone()), general, ..Telemetry::default() });
    }
    for (&namespace, entries) in &namespaces {
        let has_default = default.is_some_and(|(located, _)| located.namespace() == namespace);
        let general = general(namespace).filter(|_| !has_default).map(|(_, spec)| &**spec);
        // An object has an entry for each of its targets.
        for (located, spec) in entries.chunk_by(|(a, _), (b, _)| std::ptr::eq(*a, *b)).filter_map(<[_]>::first) {
            let problems = provider_problems(config, spec).into_iter();
            let problems = problems.chain(missing_tracer(config, spec, [root, general]));
            for (field, reason) in problems {
                // Istio may have a provider that is missing here.
                let is_advice = !field.ends_with(".providers");
                findings.push(located.finding(Kind::Invalid, field, reason).advice_if(is_advice));
            }
        }
        let selective = entries.iter().map(|(_, spec)| &**spec).filter(|spec| !is_general(spec)).cloned().collect();
        resources.push(Telemetry {
            namespace: Some(namespace.into()),
            config: None,
            general: general.cloned(),
            selective,
        });
    }
    (resources.into_iter().map(|resource| Resource::Telemetry(Box::new(resource))).collect(), findings)
}

fn is_general(spec: &TelemetrySpec) -> bool {
    spec.selector.match_labels.is_empty()
}

/// Returns the objects that can have an effect, by namespace and oldest first.
fn active_objects<'a>(objects: &'a LocalObjects, findings: &mut Vec<Finding>) -> BTreeMap<&'a str, Vec<Entry<'a>>> {
    let all = objects.shared().filter_map(|located| match &located.object.body {
        Body::Telemetry(spec) => Some((located, &**spec)),
        _ => None,
    });
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(located, _)| (located.object.metadata.created_ms, &located.object.metadata.name));
    let mut namespaces = BTreeMap::<&str, Vec<Entry<'a>>>::new();
    let selectors = all.into_iter().flat_map(|(located, spec)| {
        std::iter::repeat(located).zip(targets::as_selectors((located, spec), objects, findings))
    });
    for (located, spec) in selectors.collect::<Vec<_>>() {
        let earlier = namespaces.entry(&located.object.metadata.namespace).or_default();
        let covers = |other: &TelemetrySpec| {
            is_general(other) == is_general(&spec) && other.selector.selects(&spec.selector.match_labels)
        };
        if let Some((other, _)) = earlier.iter().find(|(_, other)| covers(other)) {
            let reason = format!("{} comes first for the same workloads; merge the two", other.describe());
            let (kind, field) = match spec {
                Cow::Borrowed(_) => (Kind::Conflicted, "spec.selector"),
                Cow::Owned(_) => (Kind::TakesPrecedence, "spec.targetRefs"),
            };
            findings.push(located.finding(kind, field, reason));
        } else if earlier.len() >= MAX_OBJECTS {
            let reason = format!("its namespace has {MAX_OBJECTS} Telemetry objects already, which is the limit");
            findings.push(located.finding(Kind::FullyInvalid, "metadata.namespace", reason));
        } else {
            earlier.push((located, spec));
        }
    }
    namespaces
}

fn selectors(entries: &[Entry<'_>]) -> overlaps::Selectors {
    let selective = entries.iter().filter(|(_, spec)| !is_general(spec));
    selective.map(|(located, spec)| (Located::clone(located), spec.selector.match_labels.clone())).collect()
}

/// Returns the fields that name a provider or metric which does not exist or is not used.
fn provider_problems(config: &MeshConfig, spec: &TelemetrySpec) -> Vec<(String, String)> {
    let mut problems: Vec<_> = missing_providers(config, spec).into_iter().map(|one| (one.field, one.reason)).collect();
    for (index, rule) in spec.tracing.iter().enumerate() {
        if rule.providers.len() > 1 {
            problems.push((format!("spec.tracing[{index}].providers"), "only the first provider gets spans".into()));
        }
    }
    for (index, rule) in spec.metrics.iter().enumerate() {
        if let Some(at) = rule.overrides.iter().position(|change| change.selection.metrics().next().is_none()) {
            let reason = "there is no such metric; name a standard one without istio_, such as requests_total";
            problems.push((format!("spec.metrics[{index}].overrides[{at}].match.customMetric"), reason.into()));
        }
    }
    problems
}

/// The first provider in the list of a rule that the mesh configuration lacks.
pub(super) struct MissingProvider<'a> {
    pub(super) field: String,
    pub(super) name: &'a str,
    reason: String,
}

pub(super) fn missing_providers<'a>(config: &MeshConfig, spec: &'a TelemetrySpec) -> Vec<MissingProvider<'a>> {
    let missing = |list: &str, index: usize, providers: &'a [ProviderRef], signal| {
        providers.iter().find_map(|ProviderRef { name, .. }| {
            let reason = config.provider(name, signal).err()?;
            Some(MissingProvider { field: format!("spec.{list}[{index}].providers"), name, reason })
        })
    };
    let logs = spec
        .access_logging
        .iter()
        .zip(0..)
        .map(|(rule, at)| missing("accessLogging", at, &rule.providers, Signal::Logs));
    let traces = spec.tracing.iter().zip(0..).map(|(rule, at)| missing("tracing", at, &rule.providers, Signal::Traces));
    let metrics =
        spec.metrics.iter().zip(0..).map(|(rule, at)| missing("metrics", at, &rule.providers, Signal::Metrics));
    logs.chain(traces).chain(metrics).flatten().collect()
}

/// Reports sampling for which no level names a provider.
fn missing_tracer(
    config: &MeshConfig,
    spec: &TelemetrySpec,
    parents: [Option<&TelemetrySpec>; 2],
) -> Option<(String, String)> {
    let mut rules = parents.into_iter().flatten().chain([spec]).flat_map(|spec| &spec.tracing);
    let has_provider = !config.default_providers.tracing.is_empty() || rules.any(|rule| !rule.providers.is_empty());
    let wants_spans =
        spec.tracing.iter().any(|rule| rule.random_sampling_percentage.is_some() || rule.custom_tags.is_some());
    let reason = "spans need a provider; name one here or in meshConfig.defaultProviders.tracing";
    (wants_spans && !has_provider).then(|| ("spec.tracing".into(), reason.into()))
}
