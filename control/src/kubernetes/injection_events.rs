//! Writes Events about pods that run without a requested sidecar, or with one that lacks a requested setting. The Event
//! is on the owner of the pod, else on the pod, else on its namespace: a pod that has no name yet cannot be found.

use isthmus_kubernetes::{
    Client,
    events::{self, Event, Regarding},
};
use isthmus_runtime::drain::Drain;
use tokio::{sync::mpsc, task::JoinSet};

use crate::{
    tasks::SpawnBoxed,
    webhook::{InjectionFailure, Owner},
};

/// Starts to write Events until the drain. Returns the queue for failures; webhooks do not wait for it.
pub(super) fn start(
    client: &Client,
    instance: &str,
    tasks: &mut JoinSet<()>,
    drain: &Drain,
) -> mpsc::Sender<InjectionFailure> {
    let (failure_sender, mut failures) = mpsc::channel(events::QUEUE_CAPACITY);
    let event_sender = events::start(client, instance, tasks, drain);
    let drain = drain.clone();
    tasks.spawn_boxed(async move {
        while let Some(Some(failure)) = drain.unless_draining(failures.recv()).await {
            let _ = event_sender.try_send(to_event(failure));
        }
    });
    failure_sender
}

/// Pods of one owner that fail for one reason become one Event, which is counted.
fn to_event(failure: InjectionFailure) -> Event {
    let InjectionFailure { namespace, pod, has_name, owner, is_without_sidecar, reason } = failure;
    let regarding_object = |api_version: &str, kind: &str, name: &str| Regarding {
        api_version: api_version.into(),
        kind: kind.into(),
        namespace: namespace.clone(),
        name: name.into(),
        uid: String::new(),
    };
    let (regarding, subject) = match owner {
        Some(Owner { api_version, kind, name, uid }) => {
            (Regarding { uid, ..regarding_object(&api_version, &kind, &name) }, "its pods run".to_owned())
        }
        None if has_name => (regarding_object("v1", "Pod", &pod), "it runs".to_owned()),
        None => (regarding_object("v1", "Namespace", &namespace), format!("a pod {pod}… runs")),
    };
    let (event_reason, with_what) = if is_without_sidecar {
        ("SidecarNotInjected", "without a sidecar")
    } else {
        ("SidecarWishNotHonoured", "with a sidecar that lacks requested settings")
    };
    Event { regarding, reason: event_reason, action: "Inject", note: format!("{subject} {with_what}: {reason}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event_without_sidecar(is_named: bool, owner: Option<Owner>) -> Event {
        event_for(is_named, owner, true)
    }

    fn event_for(has_name: bool, owner: Option<Owner>, is_without_sidecar: bool) -> Event {
        let (namespace, pod, reason) = ("shop".into(), "cart-7f9".into(), "spec.hostNetwork: no".into());
        to_event(InjectionFailure { namespace, pod, has_name, owner, is_without_sidecar, reason })
    }

    #[test]
    fn an_event_is_about_the_owner_else_the_pod_else_the_namespace() {
        let owner = ["apps/v1", "ReplicaSet", "cart-7f", "5c"].map(str::to_owned);
        let [api_version, kind, name, uid] = owner;
        let owner = Owner { api_version, kind, name, uid };
        let of_owner = event_without_sidecar(false, Some(owner.clone()));
        let Regarding { api_version, kind, namespace, name, uid } = &of_owner.regarding;
        assert_eq!(
            [api_version, kind, namespace, name, uid].map(String::as_str),
            ["apps/v1", "ReplicaSet", "shop", "cart-7f", "5c"]
        );
        assert_eq!(of_owner.note, "its pods run without a sidecar: spec.hostNetwork: no");
        assert_eq!(of_owner, event_without_sidecar(true, Some(owner.clone())), "also if the pod has a name");
        let partial = event_for(false, Some(owner), false);
        assert_eq!((partial.regarding, partial.reason), (of_owner.regarding, "SidecarWishNotHonoured"));
        assert!(
            partial.note.starts_with("its pods run with a sidecar that lacks requested settings"),
            "{}",
            partial.note
        );
        let of_pod = event_without_sidecar(true, None);
        assert_eq!((of_pod.regarding.kind.as_str(), of_pod.regarding.name.as_str()), ("Pod", "cart-7f9"));
        let of_namespace = event_without_sidecar(false, None);
        assert_eq!((of_namespace.regarding.kind.as_str(), of_namespace.regarding.name.as_str()), ("Namespace", "shop"));
        assert!(of_namespace.note.starts_with("a pod cart-7f9… runs without"), "{}", of_namespace.note);
    }
}
