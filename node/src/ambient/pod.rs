//! One sandbox of a pod that is, was or becomes ambient. It has no I/O and no clock: this file records what has happened,
//! and [`Pod::poll`] says what is due.
//!
//! ```text
//! new pod:      listeners ─► redirect all ─► serving ─► open the gate
//! running pod:  listeners ─► serving ─► redirect outbound ─► 5 s ─► redirect inbound
//! leaving:      stop inbound ─► withdraw ─► 5 s ─► stop outbound ─► 1 s ─► retire ─► idle ─► delete the table
//! handover:     borrow the listeners ─► serving ─► the lender sees that, and retires
//! ```

mod decide;
mod orders;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use isthmus_capture::ambient::{Found, ListenerPorts};
use isthmus_mesh::model::NodePod;
use isthmus_wire::node::held;

pub(crate) use self::orders::{Action, Context, Done, Held, Job, Location};
use super::marker::{Marker, Plan, Stage};
use crate::pods::{CHECK_INTERVAL, Event};

/// The time after a first failure. It doubles up to [`CHECK_INTERVAL`].
const FIRST_RETRY: Duration = Duration::from_millis(250);
/// A failure is reported once the time to the next attempt is this long. Some pass by themselves: control reports the
/// address of a new sandbox late, and a retired instance closes its listeners a moment after the agent.
const REPORTED_RETRY: Duration = Duration::from_secs(4);

/// What is known about the age of a sandbox.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Its application may be running.
    #[default]
    Unknown,
    /// The CNI plugin has called for it, so it has no container yet.
    Plugin,
    /// An earlier sandbox of the pod had rules, so its callers use mTLS already.
    Remade,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The proxy does not have the listeners.
    Unsent,
    Starting,
    Serving {
        since: Duration,
    },
    Withdrawn {
        since: Duration,
    },
}

/// The instance that has the listeners.
#[derive(Clone, Copy, Debug)]
struct Instance {
    id: u64,
    ports: ListenerPorts,
    phase: Phase,
    /// True if a listener no longer listens.
    is_broken: bool,
}

/// What is known about the rules. Another generation may write them, so it is read from the marker before any change.
#[derive(Clone, Debug, Default)]
struct Rules {
    has_marker: bool,
    /// `None`: this sandbox has no table.
    stage: Option<Stage>,
    changed_at: Duration,
    /// The ports that the rules name, or have named.
    ports: ListenerPorts,
    /// What this agent has written, and when it checks that again.
    written: Option<(Plan, Duration)>,
    older_connections: usize,
}

#[derive(Clone, Debug)]
struct Failure {
    cause: String,
    delay: Duration,
    retry_at: Duration,
    is_reported: bool,
}

/// The state of one sandbox.
#[derive(Debug, Default)]
pub(crate) struct Pod {
    /// The inode of its network namespace.
    sandbox: u64,
    origin: Origin,
    /// The pod as the feed had it at the last poll.
    listed: Option<Arc<NodePod>>,
    /// The pod when it was last ambient. A pod that leaves or was deleted keeps the options of that time.
    enrolled: Option<Arc<NodePod>>,
    location: Option<Location>,
    instance: Option<Instance>,
    /// The instances that only finish their connections.
    retired: BTreeSet<u64>,
    rules: Option<Rules>,
    is_busy: bool,
    failure: Option<Failure>,
    /// Why the proxy cannot serve the instance.
    refusal: Option<String>,
}

impl Pod {
    pub(crate) fn new(sandbox: u64, origin: Origin) -> Self {
        Self { sandbox, origin, ..Self::default() }
    }

    pub(crate) fn sandbox(&self) -> u64 {
        self.sandbox
    }

    /// Returns the instance that has the listeners.
    pub(crate) fn live_instance(&self) -> Option<u64> {
        self.instance.map(|instance| instance.id)
    }

    /// Returns all instances.
    pub(crate) fn instances(&self) -> impl Iterator<Item = u64> {
        self.live_instance().into_iter().chain(self.retired.iter().copied())
    }

    /// Returns true if the proxy accepts from the listeners.
    pub(crate) fn is_served(&self) -> bool {
        self.instance.is_some_and(|instance| matches!(instance.phase, Phase::Serving { .. } | Phase::Withdrawn { .. }))
    }

    /// Returns true if no container that starts now can pass the mesh by.
    pub(crate) fn may_start(&self) -> bool {
        let written = self.rules.as_ref().and_then(|rules| rules.written.as_ref());
        written.is_some_and(|(plan, _)| plan.stage.inbound)
            || self.listed.as_ref().is_some_and(|pod| pod.ambient().is_none())
    }

    /// Returns true while a job runs.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_busy
    }

    pub(crate) fn enrolled(&self) -> Option<&Arc<NodePod>> {
        self.enrolled.as_ref()
    }

    pub(crate) fn older_connections(&self) -> usize {
        self.rules.as_ref().map_or(0, |rules| rules.older_connections)
    }

    pub(crate) fn error(&self) -> Option<&str> {
        let failure = self.failure.as_ref().filter(|failure| failure.is_reported);
        failure.map(|failure| failure.cause.as_str()).or(self.refusal.as_deref())
    }

    /// Records the proxy's `serving`.
    pub(crate) fn handle_serving(&mut self, id: u64, now: Duration) {
        if let Some(instance) = self.instance.as_mut().filter(|it| it.id == id && it.phase == Phase::Starting) {
            instance.phase = Phase::Serving { since: now };
            self.refusal = None;
        }
    }

    /// Records the proxy's `failed`.
    pub(crate) fn handle_refusal(&mut self, id: u64, cause: &str) -> Option<Event> {
        self.instance.filter(|instance| instance.id == id)?;
        let cause = format!("the node proxy cannot serve the pod: {cause}");
        let is_new = self.refusal.replace(cause.clone()).is_none_or(|known| known != cause);
        Some(Event::Failed { cause, is_new })
    }

    /// Records the proxy's `idle`.
    pub(crate) fn handle_idle(&mut self, id: u64) {
        self.retired.remove(&id);
        // An instance that was not retired has failed in the proxy. The next one gets the same listeners.
        if let Some(instance) = self.instance.as_mut().filter(|instance| instance.id == id) {
            *instance = Instance { id: id.wrapping_add(1), phase: Phase::Unsent, ..*instance };
        }
    }

    /// Records all that a proxy which has just connected has of this sandbox. Either side may have restarted.
    pub(crate) fn handle_sync(&mut self, held: &[Held], now: Duration) -> Vec<Action> {
        let were_retired = std::mem::take(&mut self.retired);
        self.refusal = None;
        if let Some(instance) = &mut self.instance {
            instance.phase = Phase::Unsent;
        }
        let mut actions = vec![];
        for held in held {
            let phase = match held.phase {
                held::Phase::Starting => Phase::Starting,
                held::Phase::Serving => Phase::Serving { since: now },
                held::Phase::Withdrawn => Phase::Withdrawn { since: now },
                held::Phase::Retired => {
                    self.instance.take_if(|instance| instance.id == held.id);
                    self.retired.insert(held.id);
                    continue;
                }
            };
            match (&mut self.instance, held.ports) {
                (Some(instance), _) if instance.id == held.id => instance.phase = phase,
                (None, Some(ports)) if !were_retired.contains(&held.id) => {
                    self.instance = Some(Instance { id: held.id, ports, phase, is_broken: false });
                }
                // The order to retire it was lost with the previous connection, or its listeners did not arrive.
                _ => {
                    self.retired.insert(held.id);
                    actions.push(Action::Retire(held.id));
                }
            }
        }
        actions
    }

    /// Records the result of the job that was running.
    pub(crate) fn handle_done(&mut self, result: Result<Done, String>, now: Duration) -> Option<Event> {
        self.is_busy = false;
        let done = match result {
            Ok(done) => done,
            Err(cause) => return self.fail(cause, now),
        };
        self.failure = None;
        match done {
            Done::Recalled(marker) => self.recall(marker, now),
            Done::Located(location) => self.location = Some(location),
            Done::Listening { id, ports } => {
                self.instance.get_or_insert(Instance { id, ports, phase: Phase::Unsent, is_broken: false });
            }
            Done::Written { plan, found, older_connections, are_listening } => {
                if let Some(instance) = &mut self.instance {
                    instance.is_broken = !are_listening;
                }
                let event = self.record_rules(plan, found, older_connections, now);
                return if are_listening { event } else { Some(Event::Repaired) };
            }
            Done::Cleared => {
                self.origin = Origin::Unknown;
                self.rules = Some(Rules::default());
            }
        }
        None
    }

    fn recall(&mut self, marker: Option<Marker>, now: Duration) {
        let mut rules = Rules { has_marker: marker.is_some(), changed_at: now, ..Rules::default() };
        if let Some(marker) = marker {
            rules.ports = marker.ports();
            match self.origin {
                // The kernel may have given the inode of an earlier sandbox to this one.
                Origin::Plugin => {}
                _ if marker.sandbox == self.sandbox => rules.stage = Some(marker.stage),
                _ => self.origin = Origin::Remade,
            }
            self.enrolled = self.enrolled.take().or(marker.pod.map(Arc::new));
        }
        self.rules = Some(rules);
    }

    fn record_rules(&mut self, plan: Plan, found: Found, older_connections: usize, now: Duration) -> Option<Event> {
        let origin = std::mem::take(&mut self.origin);
        let previous = self.rules.take().unwrap_or_default();
        let before = previous.stage.unwrap_or_default();
        let stage = plan.stage;
        self.rules = Some(Rules {
            has_marker: true,
            stage: Some(stage),
            changed_at: if previous.stage == Some(stage) { previous.changed_at } else { now },
            ports: plan.ports,
            written: Some((plan, now + CHECK_INTERVAL)),
            older_connections,
        });
        if found == Found::Damaged && before.outbound && stage.outbound {
            return Some(Event::Repaired);
        }
        let captured = if origin == Origin::Plugin { Event::CapturedByPlugin } else { Event::Captured };
        (stage.inbound && !before.inbound).then_some(captured)
    }

    fn fail(&mut self, cause: String, now: Duration) -> Option<Event> {
        let previous = self.failure.take();
        let delay = previous.as_ref().map_or(FIRST_RETRY, |failure| (failure.delay * 2).min(CHECK_INTERVAL));
        let is_reported = delay >= REPORTED_RETRY;
        let is_new = previous.is_none_or(|known| !known.is_reported || known.cause != cause);
        self.failure = Some(Failure { cause: cause.clone(), delay, retry_at: now + delay, is_reported });
        is_reported.then_some(Event::Failed { cause, is_new })
    }
}
