//! Decides what is due for a pod.

use std::{sync::Arc, time::Duration};

use isthmus_mesh::{model::node_pod::Mode, ports};

use super::{Action, Context, Instance, Job, Origin, Phase, Pod, Rules};
use crate::{
    ambient::marker::{Plan, Stage},
    pods::State,
};

/// The time that callers get to learn that a pod has begun or ceased to speak mTLS.
const PROPAGATION: Duration = Duration::from_secs(5);
/// The time that the proxy gets to accept the last connections that were redirected.
const LAST_ACCEPTS: Duration = Duration::from_secs(1);
/// Both times after a removal. Control may be gone, so each step waits until the other nodes have taken the previous one.
const REMOVAL_STEP: Duration = Duration::from_secs(10);

/// Returns the time for a step of a pod that leaves.
fn step(usual: Duration, context: &Context) -> Duration {
    if context.is_removed { REMOVAL_STEP } else { usual }
}

/// What control wants for a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Goal {
    Serve {
        has_gate: bool,
    },
    Leave {
        has_gate: bool,
    },
    /// It was deleted. It stays as it is until its sandbox is gone, or a forced deletion would switch its policies off.
    Keep,
}

impl Goal {
    fn of(context: &Context) -> Self {
        match context.listed.as_ref().map(|pod| &pod.mode) {
            Some(Mode::Ambient(pod)) => Self::Serve { has_gate: pod.has_gate },
            Some(Mode::Outside { has_gate }) => Self::Leave { has_gate: *has_gate },
            Some(Mode::Sidecar) | None => Self::Keep,
        }
    }

    fn is_serve(self) -> bool {
        matches!(self, Self::Serve { .. })
    }
}

impl Pod {
    /// Returns what is due, and takes it as ordered.
    pub(crate) fn poll(&mut self, context: &Context) -> Vec<Action> {
        let goal = Goal::of(context);
        if self.listed.as_ref().map(Arc::as_ptr) != context.listed.as_ref().map(Arc::as_ptr) {
            self.listed.clone_from(&context.listed);
            // The change may be the remedy, so the next attempt does not wait.
            self.failure = None;
            if goal.is_serve() {
                self.enrolled.clone_from(&context.listed);
            }
        }
        if self.is_busy || !context.role.is_working {
            return vec![];
        }
        let mut actions = self.messages(goal, context);
        if !self.owns_rules(context) {
            self.rules = None;
            self.origin = Origin::Unknown;
        }
        match self.next_job(goal, context) {
            None => self.failure = None,
            Some(_) if self.failure.as_ref().is_some_and(|failure| context.now < failure.retry_at) => {}
            Some(job) => {
                self.is_busy = true;
                actions.push(Action::Run(job));
            }
        }
        actions
    }

    /// Returns the state for people and metrics.
    pub(crate) fn state(&self, context: &Context) -> State {
        if self.error().is_some() {
            return State::Failed;
        }
        if self.instance.is_none() && (context.others.holder.is_some() || !context.role.is_leader) {
            return State::Elsewhere;
        }
        let stage = self.rules.as_ref().and_then(|rules| rules.stage).unwrap_or_default();
        let is_served = self.is_served() && context.role.has_proxy;
        match Goal::of(context) {
            Goal::Leave { .. } if stage.outbound || self.instances().next().is_some() => State::Leaving,
            Goal::Leave { .. } if context.others.has_retired => State::Leaving,
            Goal::Leave { .. } if stage.gate => State::Captured,
            _ if self.instance.is_none() => State::Waiting,
            Goal::Serve { has_gate } if has_gate && !stage.gate => State::Enrolling,
            _ if stage.inbound && is_served => State::Captured,
            _ => State::Enrolling,
        }
    }

    /// Returns true if this generation is the one that may write the rules.
    fn owns_rules(&self, context: &Context) -> bool {
        match &context.others.holder {
            Some(holder) => self.is_served() && !(holder.is_serving && holder.has_precedence),
            None => self.instance.is_some() || context.role.is_leader,
        }
    }

    fn messages(&mut self, goal: Goal, context: &Context) -> Vec<Action> {
        let Some(instance) = self.instance else { return vec![] };
        let is_leaving = matches!(goal, Goal::Leave { .. });
        let is_succeeded = context.others.holder.as_ref().is_some_and(|it| it.is_serving && it.has_precedence);
        if instance.is_broken || is_succeeded || (is_leaving && !self.owns_rules(context)) {
            return self.retire(instance);
        }
        match (goal, instance.phase) {
            (Goal::Serve { .. }, Phase::Unsent) => {
                let Some(location) = self.location.clone() else { return vec![] };
                self.instance = Some(Instance { phase: Phase::Starting, ..instance });
                vec![Action::Add { id: instance.id, location }]
            }
            // A withdrawal is final. The next instance gets the same listeners, so no connection is refused meanwhile.
            (Goal::Serve { .. }, Phase::Withdrawn { .. }) => {
                let mut actions = self.retire(instance);
                self.instance = Some(Instance { id: instance.id.wrapping_add(1), phase: Phase::Unsent, ..instance });
                actions.splice(..0, self.messages(goal, context));
                actions
            }
            (Goal::Leave { .. }, _) => self.leave(instance, context),
            _ => vec![],
        }
    }

    fn leave(&mut self, instance: Instance, context: &Context) -> Vec<Action> {
        let now = context.now;
        let Some(rules) = &self.rules else { return vec![] };
        let stage = rules.stage.unwrap_or_default();
        match instance.phase {
            // Callers switch to plaintext after the withdrawal, and the proxy would refuse that under STRICT.
            _ if stage.inbound => vec![],
            Phase::Serving { .. } => {
                self.instance = Some(Instance { phase: Phase::Withdrawn { since: now }, ..instance });
                vec![Action::Withdraw(instance.id)]
            }
            Phase::Withdrawn { since } if now < since + step(PROPAGATION, context) => vec![],
            _ if stage.outbound || now < rules.changed_at + step(LAST_ACCEPTS, context) => vec![],
            _ => self.retire(instance),
        }
    }

    fn retire(&mut self, instance: Instance) -> Vec<Action> {
        self.instance = None;
        self.refusal = None;
        if instance.phase == Phase::Unsent {
            return vec![];
        }
        self.retired.insert(instance.id);
        vec![Action::Retire(instance.id)]
    }

    fn next_job(&self, goal: Goal, context: &Context) -> Option<Job> {
        if self.owns_rules(context) {
            let Some(rules) = &self.rules else { return Some(Job::Recall) };
            if let Some(job) = self.rules_job(rules, goal, context) {
                return Some(job);
            }
        }
        if goal.is_serve() && context.role.has_proxy { self.listeners_job(context) } else { None }
    }

    /// Returns the next step toward an instance that the proxy can be given.
    fn listeners_job(&self, context: &Context) -> Option<Job> {
        let obtain = match (self.instance, &context.others.holder) {
            (Some(instance), _) if instance.phase != Phase::Unsent => return None,
            (Some(_), _) => None,
            (None, _) if !context.role.is_leader => return None,
            (None, Some(holder)) if holder.has_precedence || context.role.is_terminating => return None,
            (None, Some(holder)) => Some(Job::Borrow(holder.name.clone())),
            (None, None) => {
                Some(Job::Listen { inbound_port: self.inbound_port(), preferred: self.rules.as_ref()?.ports })
            }
        };
        // The kubelet reports no address until the plugin has returned, and the rules must be active by then.
        if self.location.is_some() || (self.origin == Origin::Plugin && obtain.is_some()) {
            return obtain;
        }
        let pod = context.listed.as_ref()?;
        pod.ambient()?.addresses.first().map(|_| Job::Locate(Arc::clone(pod)))
    }

    /// A retired instance frees the usual port soon. If the failure lasts, the application has the port, and the pod must not
    /// stay unprotected for that.
    fn inbound_port(&self) -> u16 {
        if self.failure.as_ref().is_some_and(|failure| failure.is_reported) { 0 } else { ports::INBOUND }
    }

    fn rules_job(&self, rules: &Rules, goal: Goal, context: &Context) -> Option<Job> {
        let stage = match (goal, self.instance) {
            (Goal::Serve { has_gate }, Some(instance)) => self.serving_stage(rules, instance, has_gate, context),
            (Goal::Leave { has_gate }, Some(instance)) => {
                let is_needed = match instance.phase {
                    Phase::Serving { .. } => self.enrolled.is_some(),
                    Phase::Withdrawn { since } => {
                        self.enrolled.is_some() && context.now < since + step(PROPAGATION, context)
                    }
                    Phase::Unsent | Phase::Starting => false,
                };
                Stage {
                    outbound: is_needed && rules.stage.is_some_and(|it| it.outbound),
                    inbound: false,
                    gate: has_gate,
                }
            }
            // Deleting the table would reset the connections that a retired instance still carries.
            (Goal::Leave { has_gate: false }, None) if self.retired.is_empty() && !context.others.has_retired => {
                return rules.has_marker.then_some(Job::Clear);
            }
            (Goal::Leave { has_gate }, None) => Stage { gate: has_gate, ..Stage::default() },
            (Goal::Keep, Some(_)) => self.enrolled.as_ref().and(rules.stage)?,
            (Goal::Serve { .. } | Goal::Keep, None) => return None,
        };
        if stage == Stage::default() && !rules.has_marker {
            return None;
        }
        let ports = self.instance.map_or(rules.ports, |instance| instance.ports);
        let pod = match (goal, &rules.written) {
            // Later options may be invalid, and must not keep the pod from leaving.
            (Goal::Leave { .. }, Some((known, _))) => known.pod.clone(),
            _ => self.enrolled.clone(),
        };
        let plan = Plan { pod, stage, ports };
        let is_current = rules.written.as_ref().is_some_and(|(known, until)| *known == plan && context.now < *until);
        (!is_current).then_some(Job::Write(plan))
    }

    /// Returns what is redirected for an ambient pod. That never becomes less, whatever happens to the proxy.
    fn serving_stage(&self, rules: &Rules, instance: Instance, has_gate: bool, context: &Context) -> Stage {
        let current = rules.stage.unwrap_or_default();
        // A gate that has been passed has left a marker.
        let is_new = self.origin != Origin::Unknown || (has_gate && rules.stage.is_none());
        let served_for = match instance.phase {
            Phase::Serving { since } => Some(context.now.saturating_sub(since)),
            _ => None,
        };
        let do_callers_know = served_for.is_some_and(|time| time >= PROPAGATION);
        let inbound = is_new || current.inbound || (do_callers_know && context.are_probes_ready);
        let is_ready = served_for.is_some() && context.are_probes_ready;
        Stage {
            outbound: inbound || current.outbound || served_for.is_some(),
            inbound,
            gate: has_gate && inbound && (current.gate || is_ready),
        }
    }
}
