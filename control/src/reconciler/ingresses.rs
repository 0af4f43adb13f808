//! The public hosts of all clusters: those of this cluster from the reports of its ingresses, and those of the others from
//! their summaries, which need no quorum. They decide what a drain withdraws from outside load balancers.

mod reports;

use std::collections::{BTreeMap, BTreeSet};

use isthmus_config::readiness::AcceptedLosses;
use isthmus_dashboard::{
    ingress::{Alternative, withdrawal},
    summary::Part,
};
use isthmus_mesh::{
    failover::operators,
    model::{
        ClusterHealth, Drained, Resource,
        ingress::{SHARED_NAMESPACES, Settings, is_own_ingress},
    },
    name::ClusterName,
    public_dns::Health,
    public_host::PublicHosts,
    request::ingress::Withdrawal,
    statement::operation::Action,
};
use isthmus_wire::feed::Report;

use self::reports::{Proxy, Reports};
use super::{Reconciler, unix_ms};
use crate::clients::Role;

/// An ingress reports within this time after its own start or that of control, unless it is of an older release.
const FIRST_REPORT_MS: u64 = 10_000;
/// The hosts that a warning names.
const MAX_NAMED: usize = 5;

#[derive(Debug, Default)]
pub(super) struct Ingresses {
    reports: Reports,
    /// The streams of the built-in ingress that have brought no report, each with the time at which it was first seen.
    silent_since_ms: BTreeMap<u64, u64>,
    /// What `local` was made of, besides the reports.
    circumstances: Option<Circumstances>,
    local: PublicHosts,
    /// The hosts in the last summary of each cluster.
    published: BTreeMap<ClusterName, Part<PublicHosts>>,
    /// The last decision on the drain of this cluster, with the clusters that it was made for.
    decided: Option<(Vec<Alternative>, Option<Withdrawal>)>,
}

impl Ingresses {
    /// Returns what the name servers of this cluster find. `None`: no ingress is one.
    pub(super) fn name_health(&self) -> Option<Health> {
        self.reports.name_health()
    }

    pub(super) fn published_hosts(&self, cluster: &ClusterName) -> Option<Part<PublicHosts>> {
        self.published.get(cluster).cloned()
    }
}

#[derive(Debug, PartialEq)]
struct Circumstances {
    has_older_ingress: bool,
    awaits_report: bool,
    accepted: AcceptedLosses,
}

impl Reconciler {
    /// Records the hosts in a report. They count only from a proxy that may serve Gateways.
    pub(super) fn record_public_hosts(&mut self, stream: u64, report: &Report) {
        let json = &report.public_hosts;
        let client = self.clients.by_stream(stream).filter(|client| !json.is_empty() && client.role == Role::Proxy);
        let Some(client) = client.cloned() else { return };
        let namespace = client.identity.namespace();
        if SHARED_NAMESPACES.contains(&namespace) || self.has_gateway_under(&format!("ingress/{namespace}/")) {
            // A tenant's ingress must not decide whether other clusters name this one.
            let is_built_in = is_own_ingress(&self.ingress_settings(), &client.identity);
            let proxy = Proxy { ingress: self.observed.caller_name(&client), name: client.name };
            let now_ms = self.now_ms();
            self.ingresses.reports.record(proxy.clone(), stream, json, now_ms);
            self.ingresses.reports.record_names(&proxy, if is_built_in { &report.public_names } else { &[] });
        }
    }

    fn ingress_settings(&self) -> Settings {
        match self.compiled.resources.get(Settings::KEY).map(AsRef::as_ref) {
            Some(Resource::IngressSettings(settings)) => *settings,
            _ => Settings::default(),
        }
    }

    pub(super) fn has_gateway_under(&self, prefix: &str) -> bool {
        self.compiled.resources.with_prefix(prefix).any(|(key, _)| &**key != Settings::KEY)
    }

    /// Takes the hosts that clusters have published, and returns those of this cluster if they may have changed.
    pub(crate) fn exchange_public_hosts(
        &mut self,
        published: BTreeMap<ClusterName, Part<PublicHosts>>,
    ) -> Option<PublicHosts> {
        let now_ms = self.now_ms();
        let is_connected = |stream| self.clients.by_stream(stream).is_some_and(|client| client.connected);
        let has_changed = self.ingresses.reports.expire(now_ms, is_connected);
        let circumstances = self.ingress_circumstances();
        let ingresses = &mut self.ingresses;
        ingresses.published = published;
        if !has_changed && ingresses.circumstances.as_ref() == Some(&circumstances) {
            return None;
        }
        let mut local = ingresses.reports.sum(unix_ms());
        local.has_ingress |= circumstances.has_older_ingress;
        local.is_complete &= !circumstances.has_older_ingress && !circumstances.awaits_report;
        for host in &mut local.hosts {
            let reasons: Option<Vec<_>> =
                host.routes.iter().map(|route| circumstances.accepted.of_route(route)).collect();
            host.accepted = reasons.into_iter().flatten().next().map(str::to_owned);
            host.routes.truncate(1);
            for rule in &mut host.rules {
                rule.accepted = circumstances.accepted.of_route(&rule.origin).map(str::to_owned);
            }
        }
        ingresses.local = local.clone();
        ingresses.circumstances = Some(circumstances);
        ingresses.decided = None;
        Some(local)
    }

    fn ingress_circumstances(&mut self) -> Circumstances {
        let now_ms = self.now_ms();
        let has_gateway = self.has_gateway_under("ingress/");
        let reporting = self.ingresses.reports.streams();
        let settings = self.ingress_settings();
        let silent = self.clients.connected().take_while(|_| has_gateway);
        let silent = silent
            .filter(|(stream, client)| is_own_ingress(&settings, &client.identity) && !reporting.contains(stream));
        let since_ms = &mut self.ingresses.silent_since_ms;
        *since_ms = silent.map(|(stream, _)| (stream, since_ms.get(&stream).copied().unwrap_or(now_ms))).collect();
        Circumstances {
            has_older_ingress: since_ms.values().any(|since_ms| now_ms.saturating_sub(*since_ms) >= FIRST_REPORT_MS),
            awaits_report: has_gateway && reporting.is_empty() && (now_ms < FIRST_REPORT_MS || !since_ms.is_empty()),
            accepted: self.compiler.accepted_losses(),
        }
    }

    /// Returns what the local ingresses tell outside load balancers. It is decided again at each tick, so a drained
    /// ingress comes back when the last other ingress fails.
    pub(super) fn drain_of_ingresses(&mut self) -> (Drained, Withdrawal) {
        let mut drained = self.failover.operations.drained(self.timestamps().now);
        let last = self.ingresses.decided.take();
        if drained.cluster.is_none() {
            return (drained, Withdrawal::default());
        }
        let others = self.alternatives_to(&self.settings.cluster);
        let decision = match last {
            Some((known, decision)) if known == others => decision,
            _ => withdrawal(&self.ingresses.local, &others),
        };
        drained.cluster.take_if(|_| decision.is_none());
        self.ingresses.decided = Some((others, decision.clone()));
        (drained, decision.unwrap_or_default())
    }

    fn alternatives_to(&self, cluster: &ClusterName) -> Vec<Alternative> {
        let draining = self.draining_clusters();
        let liveness = self.health.liveness(self.now_ms());
        let is_alive = |name: &ClusterName| match liveness.get(name) {
            Some(health) => !matches!(health, ClusterHealth::Down | ClusterHealth::Unknown),
            None => *name == self.settings.cluster,
        };
        let others = self.ingresses.published.iter().filter(|(name, _)| *name != cluster);
        others
            .map(|(name, hosts)| Alternative::new(hosts.clone(), is_alive(name) && !draining.contains(name)))
            .collect()
    }

    /// Returns the clusters that obey a drain or a drill of themselves, wherever it was started. A gradual drain counts
    /// from its start, so that load balancers have another ingress back before it ends.
    pub(super) fn draining_clusters(&self) -> BTreeSet<&ClusterName> {
        let remote = self.remote_clusters.clone().unwrap_or_default();
        let obeyed = self.failover.operations.list(self.timestamps().now).filter(|active| {
            let action = &active.operation.action;
            if *action.cluster() == self.settings.cluster {
                return active.applies_here;
            }
            operators::is_authorized(action, active.origin, &remote.operators_of(action.cluster()))
        });
        obeyed.map(|active| &active.operation.action).filter(|action| withdraws(action)).map(Action::cluster).collect()
    }

    /// Says which visitors will keep coming to the cluster of a drain or a drill.
    pub(super) fn last_ingress_warning(&self, action: &Action) -> Option<String> {
        let cluster = action.cluster();
        let own = self.ingresses.published.get(cluster).filter(|own| own.has_ingress && withdraws(action))?;
        let Some(withdrawn) = withdrawal(own, &self.alternatives_to(cluster)) else {
            return Some(format!(
                "{cluster} has the last ingress that can serve its visitors, so /healthz/serving does not report this \
                 operation to load balancers"
            ));
        };
        let kept = own.hosts.iter().filter(|host| host.obstacle.is_none() && !withdrawn.includes(&host.name));
        let kept: BTreeSet<_> = kept.map(|host| host.name.as_str()).collect();
        let names = Vec::from_iter(kept.iter().copied().take(MAX_NAMED)).join(", ");
        let more = if kept.len() > MAX_NAMED { format!(" and {} more", kept.len() - MAX_NAMED) } else { String::new() };
        if kept.is_empty() && !own.is_complete && !own.hosts.is_empty() {
            return Some(format!(
                "{cluster} has not reported all its hosts, and reports at most {}; /healthz/serving?host=HOST does not \
                 report this operation for the others",
                PublicHosts::MAX_HOSTS
            ));
        }
        (!kept.is_empty()).then(|| {
            format!(
                "{cluster} has the last ingress for {names}{more}; only a public name, or a load balancer that \
                 checks /healthz/serving?host=HOST, keeps sending these visitors there"
            )
        })
    }
}

fn withdraws(action: &Action) -> bool {
    matches!(action, Action::Drain { .. } | Action::Drill { .. })
}
