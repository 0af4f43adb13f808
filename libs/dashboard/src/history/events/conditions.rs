//! The conditions that hold now: failures, failovers, operations, rotations and rejected configuration.

use isthmus_mesh::name::ClusterName;

use crate::{
    api::{
        ConfigState, Event, EventKind, Health, Level, RootRole, ServiceState,
        overview::{Problem, ProblemKind},
    },
    diagnosis::assessment::{Assessment, Trouble, Verdict},
    state::{RunningOperation, State},
    summary::{ClusterSummary, RouteState},
    words::operation_title,
};

/// The number of services that have an event of their own at one time.
const MAX_SERVICES: usize = 100;
/// The same for the rejected objects of a cluster.
const MAX_REJECTED: usize = 10;

/// Returns the conditions that move or harm traffic.
pub(crate) fn of_traffic(state: &State, assessment: &Assessment) -> Vec<(String, Event)> {
    let clusters = assessment.clusters.iter().filter_map(|(name, verdict)| cluster(name, verdict, state));
    let cuts = assessment.cuts.iter().map(|([a, b], since_ms)| {
        let (text, why) = (format!("{a} and {b} cannot reach each other"), "no tunnel between them answers".into());
        let (cluster, mark) = (Some(b.to_string()), Some("link cut".into()));
        (
            format!("cut/{a}/{b}"),
            Event { at_ms: *since_ms, level: Level::Warning, text, why, cluster, mark, ..Event::default() },
        )
    });
    let mut troubles: Vec<_> = assessment.services.iter().collect();
    troubles.sort_by_key(|(_, trouble)| trouble.state);
    let services = troubles.into_iter().filter_map(|(name, trouble)| service(name, trouble, state.now_ms));
    let operations = state.membership.operations.iter().map(operation);
    clusters.chain(cuts).chain(services.take(MAX_SERVICES)).chain(operations).collect()
}

fn cluster(name: &ClusterName, verdict: &Verdict, state: &State) -> Option<(String, Event)> {
    let (level, word) = match verdict.health {
        Health::Down => (Level::Critical, "down"),
        Health::Unreachable if verdict.is_lost => (Level::Warning, "unreachable"),
        Health::Degraded => (Level::Warning, "degraded"),
        Health::Recovering => (Level::Notice, "recovering"),
        _ => return None,
    };
    let event = Event {
        at_ms: if *name == state.local { state.now_ms } else { verdict.since_ms },
        level,
        text: format!("{name} is {word}"),
        why: verdict.why.clone(),
        cluster: Some(name.to_string()),
        mark: verdict.is_lost.then(|| format!("{name} {word}")),
        ..Event::default()
    };
    Some((format!("{word}/{name}"), event))
}

fn service(name: &str, trouble: &Trouble, at_ms: u64) -> Option<(String, Event)> {
    let (key, level, text, why) = match (trouble.route, trouble.state) {
        (RouteState::Nowhere, _) if trouble.loses_requests() => {
            ("nowhere", Level::Critical, format!("{name} has nowhere to go"), &trouble.why)
        }
        _ if trouble.loses_requests() => ("failing", Level::Critical, format!("{name} is failing"), &trouble.note),
        (_, ServiceState::FailedOver) => {
            ("moved", Level::Warning, format!("{name} moved {}", trouble.note), &trouble.why)
        }
        _ => return None,
    };
    let (why, cluster, service) = (why.clone(), trouble.cluster.clone(), Some(name.to_owned()));
    let event = Event { at_ms, kind: EventKind::Failover, level, text, why, cluster, service, ..Event::default() };
    Some((format!("{key}/{name}"), event))
}

fn operation(RunningOperation { origin, operation, .. }: &RunningOperation) -> (String, Event) {
    let text = operation_title(&operation.action);
    let event = Event {
        at_ms: operation.created_ms,
        until_ms: None,
        kind: EventKind::Operation,
        level: Level::Notice,
        mark: Some(text.to_lowercase()),
        text,
        why: operation.reason.clone(),
        by: Some(operation.author.clone()),
        cluster: Some(operation.action.cluster().to_string()),
        service: operation.action.service().map(ToString::to_string),
    };
    (format!("operation/{origin}/{}/{}", operation.name, operation.created_ms), event)
}

/// Returns broken promises, the problems of links and members that are up, and those of services that fail no requests.
/// The others have events of their clusters, services and objects.
pub(crate) fn of_problems(problems: &[Problem]) -> impl Iterator<Item = (String, Event)> {
    // A link that is full at each backup would push the rarer events out of the journal.
    let is_event = |problem: &&Problem| {
        use ProblemKind::{ConnectionsReset, Denied, Hanging, NotReplicating, Overloaded, Rejected, SpillRefused};
        let has_declines = !problem.pods.is_empty() || problem.zone.is_some() || !problem.spilled.is_empty();
        let has_own_event = has_declines
            || problem.kind.breaks_promise()
            || matches!(problem.kind, ProblemKind::ProgramFailing | ProblemKind::Unprotected)
            || matches!(
                problem.kind,
                NotReplicating | Hanging | Overloaded | Denied | Rejected | SpillRefused | ConnectionsReset
            );
        problem.level >= Level::Warning && (problem.kind.degrades_link() || has_own_event)
    };
    problems.iter().filter(is_event).map(|problem| {
        let event = Event {
            at_ms: problem.since_ms,
            level: problem.level,
            text: problem.text.clone(),
            why: problem.remedy.clone(),
            cluster: problem.cluster.clone(),
            service: problem.service.clone(),
            ..Event::default()
        };
        let cluster = problem.cluster.as_deref().unwrap_or_default();
        let service = problem.service.as_ref().map(|service| format!("/{service}")).unwrap_or_default();
        (format!("problem/{:?}/{cluster}{service}", problem.kind), event)
    })
}

/// Returns the objectives that are burning.
pub(crate) fn of_objectives(state: &State) -> impl Iterator<Item = (String, Event)> {
    state.budgets.burning().take(MAX_SERVICES).map(|(service, text)| {
        let (why, service) = ("its burn rate is high in a short and in a long window".into(), Some(service.clone()));
        (text.clone(), Event { at_ms: state.now_ms, level: Level::Warning, text, why, service, ..Event::default() })
    })
}

/// Returns the rejected objects of a cluster, and the steps of its rotation.
pub(crate) fn of_summary(cluster: &ClusterName, summary: &ClusterSummary, now_ms: u64) -> Vec<(String, Event)> {
    let event = |kind, text, why| Event {
        at_ms: now_ms,
        kind,
        text,
        why,
        cluster: Some(cluster.to_string()),
        ..Event::default()
    };
    let rejected = summary.config.objects.iter().take(MAX_REJECTED).filter(|one| one.state == ConfigState::Rejected);
    let rejected = rejected.map(|object| {
        let why = object.faults.first().map(|fault| match fault.field.as_str() {
            "" => fault.reason.clone(),
            field => format!("{field}: {}", fault.reason),
        });
        let event = event(EventKind::Config, format!("{} rejected in {cluster}", object.name), why.unwrap_or_default());
        let key = format!("rejected/{cluster}/{}/{}", object.kind, object.name);
        (key, Event { at_ms: object.changed_ms.unwrap_or(now_ms), level: Level::Warning, ..event })
    });
    let rotation = summary.trust.domain.roots.iter().filter_map(|root| {
        let (key, text, why) = match root.role {
            RootRole::Signing => return None,
            RootRole::Announced => {
                ("announced", "announced a new signing certificate", "signs once others had time to accept it")
            }
            RootRole::Retiring => {
                ("retiring", "retires a signing certificate", "is trusted until its certificates have expired")
            }
        };
        let event = event(EventKind::Trust, format!("{cluster} {text}"), format!("{} {why}", root.fingerprint));
        Some((format!("{key}/{cluster}/{}", root.fingerprint), event))
    });
    rejected.chain(rotation).collect()
}
