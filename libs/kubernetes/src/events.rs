//! Writes Kubernetes Events (`events.k8s.io/v1`), which `kubectl describe` and `kubectl get events` show.
//!
//! Callers never wait: they put events into a bounded channel. Events are dropped if the channel is full, or if the API
//! server does not accept them. Repeated events are counted, and the count of their Event is updated from time to time
//! ([`correlator`]).

pub mod correlator;

use std::time::Duration;

use isthmus_runtime::{drain::Drain, errors::root_cause, logs::OnChange};
use k8s_openapi::{
    api::{
        core::v1::{ObjectReference, Pod},
        events::v1::{Event as ApiEvent, EventSeries},
    },
    apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta},
    jiff::Timestamp,
};
use kube::{
    Api, Client,
    api::{Patch, PatchParams, PostParams},
};
use serde_json::json;
use tokio::{sync::mpsc, task::JoinSet, time::Instant};

use correlator::{Correlator, PendingEvent};

/// `reportingController` of every Event of the mesh.
const CONTROLLER: &str = "isthmus.dev/control";
/// Events that may wait in the channel.
pub const QUEUE_CAPACITY: usize = 256;
/// Limits of the Kubernetes API: note and name in bytes, instance in characters.
const MAX_NOTE_BYTES: usize = 1024;
const MAX_NAME_BYTES: usize = 253;
const MAX_INSTANCE_CHARS: usize = 128;
/// An Event is dropped if the API server does not respond within this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The object that an Event is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Regarding {
    /// Its group and version.
    pub api_version: String,
    /// Its kind.
    pub kind: String,
    /// Its namespace (for a Namespace its own name); empty for cluster-scoped objects.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID; empty if unknown. `kubectl describe` shows only Events that have it.
    pub uid: String,
}

/// A problem with an object that a person should look at.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Event {
    /// The object.
    pub regarding: Regarding,
    /// The reason, in one CamelCase word.
    pub reason: &'static str,
    /// What the mesh was doing, in one CamelCase word.
    pub action: &'static str,
    /// A sentence for people.
    pub note: String,
}

/// Starts the task that writes events, see [`run`].
#[must_use]
pub fn start(client: &Client, instance: &str, tasks: &mut JoinSet<()>, drain: &Drain) -> mpsc::Sender<Event> {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    tasks.spawn(run(client.clone(), instance.to_owned(), receiver, drain.clone()));
    sender
}

/// Writes the events it receives, until the drain. `instance` identifies this process among its replicas.
pub async fn run(client: Client, instance: String, mut receiver: mpsc::Receiver<Event>, drain: Drain) {
    let (started_at, mut correlator, mut last_failure) = (Instant::now(), Correlator::default(), OnChange::default());
    let instance: String = instance.chars().take(MAX_INSTANCE_CHARS).collect();
    loop {
        let next_due = correlator.next_due();
        tokio::select! {
            () = drain.draining() => return,
            event = receiver.recv() => match event {
                Some(event) => correlator.record(event, started_at.elapsed(), Timestamp::now()),
                None => return,
            },
            () = async { match next_due { Some(at) => tokio::time::sleep_until(started_at + at).await, None => std::future::pending().await } } => {
                for pending in correlator.take_due(started_at.elapsed()) {
                    match write_event(&client, &instance, &pending).await {
                        Ok(()) => { last_failure.clear(); }
                        Err(reason) => {
                            correlator.forget(&pending.event);
                            if last_failure.is_new(&reason) {
                                tracing::warn!(reason, object = pending.event.regarding.name, "an Event could not be written and is dropped");
                            }
                        }
                    }
                }
            }
        }
    }
}

async fn write_event(client: &Client, instance: &str, pending: &PendingEvent) -> Result<(), String> {
    let request = async {
        let namespace =
            if pending.event.regarding.namespace.is_empty() { "default" } else { &pending.event.regarding.namespace };
        let api = Api::<ApiEvent>::namespaced(client.clone(), namespace);
        if !pending.is_new {
            let series = json!({ "series": series(pending) });
            let patched = api.patch(&event_name(pending), &PatchParams::default(), &Patch::Merge(series)).await;
            // The API server deletes Events after an hour; a problem that lasts longer gets a new one.
            if !matches!(&patched, Err(kube::Error::Api(status)) if status.code == 404) {
                return patched.map(drop);
            }
        }
        let event = to_api_event(pending, instance, namespace, find_uid(client, &pending.event.regarding).await);
        api.create(&PostParams::default(), &event).await.map(drop)
    };
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(())) => Ok(()),
        // The namespace was deleted meanwhile, so the Event is not needed.
        Ok(Err(kube::Error::Api(status))) if status.code == 404 => Ok(()),
        Ok(Err(kube::Error::Api(status))) if status.code == 403 => {
            Err(format!("{}; the role needs `create` and `patch` of events", status.message))
        }
        Ok(Err(error)) => Err(root_cause(&error)),
        Err(_) => Err("the API server does not respond".into()),
    }
}

/// Admission reviews report a pod before the API server has created it, so its UID is looked up afterwards.
async fn find_uid(client: &Client, regarding: &Regarding) -> Option<String> {
    if regarding.kind != "Pod" || !regarding.uid.is_empty() {
        return Some(regarding.uid.clone()).filter(|uid| !uid.is_empty());
    }
    let pods = Api::<Pod>::namespaced(client.clone(), &regarding.namespace);
    pods.get_metadata_opt(&regarding.name).await.ok().flatten().and_then(|pod| pod.metadata.uid)
}

fn to_api_event(pending: &PendingEvent, instance: &str, namespace: &str, uid: Option<String>) -> ApiEvent {
    let Event { regarding, reason, action, note } = &pending.event;
    let text = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    ApiEvent {
        metadata: ObjectMeta {
            name: Some(event_name(pending)),
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        },
        event_time: Some(MicroTime(pending.first_seen)),
        type_: Some("Warning".into()),
        reason: text(reason),
        action: text(action),
        note: Some(truncate(note, MAX_NOTE_BYTES).to_owned()),
        reporting_controller: Some(CONTROLLER.into()),
        reporting_instance: Some(instance.to_owned()),
        regarding: Some(ObjectReference {
            api_version: text(&regarding.api_version),
            kind: text(&regarding.kind),
            namespace: text(&regarding.namespace),
            name: text(&regarding.name),
            uid,
            ..ObjectReference::default()
        }),
        series: (pending.count > 1).then(|| series(pending)),
        ..ApiEvent::default()
    }
}

fn series(pending: &PendingEvent) -> EventSeries {
    let count = i32::try_from(pending.count).unwrap_or(i32::MAX);
    EventSeries { count, last_observed_time: MicroTime(pending.last_seen) }
}

/// The object's name and a timestamp, as Kubernetes' own components name their Events.
fn event_name(pending: &PendingEvent) -> String {
    let suffix = format!(".{:x}", pending.first_seen.as_nanosecond());
    format!(
        "{}{suffix}",
        truncate(&pending.event.regarding.name, MAX_NAME_BYTES - suffix.len()).trim_end_matches(['.', '-'])
    )
}

/// Cuts the text to at most `max_bytes`, at a character boundary.
fn truncate(text: &str, max_bytes: usize) -> &str {
    let end = (0..=max_bytes.min(text.len())).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    text.get(..end).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(name: &str, count: u32) -> PendingEvent {
        let regarding = Regarding {
            api_version: "apps/v1".into(),
            kind: "ReplicaSet".into(),
            namespace: "shop".into(),
            name: name.into(),
            uid: "5c".into(),
        };
        let event = Event { regarding, reason: "SidecarNotInjected", action: "Inject", note: "ü".repeat(600) };
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        let (first_seen, last_seen) = (at("2026-11-27T10:00:00Z"), at("2026-11-27T10:00:07Z"));
        PendingEvent { event, count, first_seen, last_seen, is_new: true }
    }

    #[test]
    fn events_respect_the_limits_of_the_api() {
        let pending = pending(&"r".repeat(253), 100);
        let written = serde_json::to_value(to_api_event(&pending, "control-1", "shop", Some("5c".into()))).unwrap();
        assert_eq!(written["metadata"]["name"].as_str().unwrap().len(), MAX_NAME_BYTES);
        assert_eq!(written["note"].as_str().unwrap().len(), MAX_NOTE_BYTES);
        assert_eq!(written["eventTime"], "2026-11-27T10:00:00.000000Z");
        assert_eq!(written["series"], json!({"count": 100, "lastObservedTime": "2026-11-27T10:00:07.000000Z"}));
        assert_eq!((&written["regarding"]["kind"], &written["regarding"]["uid"]), (&json!("ReplicaSet"), &json!("5c")));
    }

    #[test]
    fn a_single_occurrence_has_no_series() {
        let written = serde_json::to_value(to_api_event(&pending("cart", 1), "control-1", "shop", None)).unwrap();
        assert_eq!((written.get("series"), written["regarding"].get("uid")), (None, None));
        assert!(written["metadata"]["name"].as_str().unwrap().starts_with("cart."), "{written}");
    }
}
