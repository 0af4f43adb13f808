//! Logs when the API server becomes unavailable, and when it recovers. An outage may last for hours and affects all
//! watches at once, so it is logged only once.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use isthmus_runtime::errors::root_cause;
use kube::runtime::watcher::{self, Event};

/// Shared by all watches.
#[derive(Clone, Debug, Default)]
pub(super) struct ApiServerHealth(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// True while the API server does not respond. This affects all kinds, so it is not tracked per kind.
    is_unavailable: bool,
    /// Refused resources, with the reason.
    refused: BTreeMap<String, String>,
}

/// A change that is logged.
#[derive(Debug, PartialEq, Eq)]
enum Transition {
    Unavailable(String),
    Available,
    Refused(String),
    Permitted,
}

impl ApiServerHealth {
    /// Records that a watch of `what` has failed.
    pub(super) fn on_error(&self, what: &str, error: &watcher::Error) {
        let transition =
            self.0.lock().unwrap_or_else(PoisonError::into_inner).on_error(what, status_code(error), root_cause(error));
        log_transition(what, transition);
    }

    /// Records that a watch of `what` has received an event.
    pub(super) fn on_event<K>(&self, what: &str, event: &Event<K>) {
        // kube reports `Init` before it sends the request, so it proves nothing.
        if matches!(event, Event::Init) {
            return;
        }
        let transitions = self.0.lock().unwrap_or_else(PoisonError::into_inner).on_event(what);
        transitions.into_iter().for_each(|transition| log_transition(what, Some(transition)));
    }
}

fn log_transition(what: &str, transition: Option<Transition>) {
    match transition {
        None => {}
        Some(Transition::Unavailable(reason)) => {
            tracing::warn!(reason, "the API server does not respond; using the last known objects and retrying");
        }
        Some(Transition::Available) => tracing::info!("the API server responds again"),
        Some(Transition::Refused(reason)) => {
            tracing::warn!(what, reason, "the API server refuses to list these objects; using the last known ones");
        }
        Some(Transition::Permitted) => tracing::info!(what, "the API server lists these objects again"),
    }
}

impl State {
    fn on_error(&mut self, what: &str, status: Option<u16>, cause: String) -> Option<Transition> {
        let Some(code) = status else {
            return (!std::mem::replace(&mut self.is_unavailable, true)).then_some(Transition::Unavailable(cause));
        };
        let reason = match code {
            // The history was compacted (410) or the API server is overloaded (429): kube lists again after a delay.
            410 | 429 => return None,
            401 => format!("{cause}; it rejects this process's token or certificate"),
            403 => format!("{cause}; the role of this service account needs `list` and `watch` of {what}"),
            _ => cause,
        };
        let before = self.refused.insert(what.to_owned(), reason.clone());
        (before.as_ref() != Some(&reason)).then_some(Transition::Refused(reason))
    }

    fn on_event(&mut self, what: &str) -> Vec<Transition> {
        let back = std::mem::take(&mut self.is_unavailable).then_some(Transition::Available);
        let granted = self.refused.remove(what).map(|_| Transition::Permitted);
        back.into_iter().chain(granted).collect()
    }
}

pub(super) fn status_code(error: &watcher::Error) -> Option<u16> {
    let api_code = |error: &kube::Error| match error {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    };
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => api_code(error),
        watcher::Error::WatchError(status) => Some(status.code),
        watcher::Error::NoResourceVersion => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unavailable_api_server_is_logged_once_for_all_kinds() {
        let mut state = State::default();
        assert_eq!(state.on_error("pods", None, "refused".into()), Some(Transition::Unavailable("refused".into())));
        assert_eq!(state.on_error("nodes", None, "reset".into()), None);
        assert_eq!(state.on_error("pods", None, "reset".into()), None);
        assert_eq!(state.on_event("nodes"), [Transition::Available]);
        assert!(state.on_event("pods").is_empty());
        assert!(state.on_error("pods", None, "reset".into()).is_some());
    }

    #[test]
    fn a_forbidden_kind_is_logged_with_the_missing_permission() {
        let mut state = State::default();
        let Some(Transition::Refused(reason)) = state.on_error("pods", Some(403), "forbidden".into()) else { panic!() };
        assert!(reason.contains("`list` and `watch` of pods"), "{reason}");
        assert_eq!(state.on_error("pods", Some(403), "forbidden".into()), None);
        assert!(state.on_event("nodes").is_empty(), "a failure of nodes does not concern pods");
        assert_eq!(state.on_event("pods"), [Transition::Permitted]);
        assert_eq!(
            state.on_error("pods", Some(410), "gone".into()),
            None,
            "after a compaction the objects are listed again"
        );
    }
}
