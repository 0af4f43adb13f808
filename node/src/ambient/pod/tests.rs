//! The life of an ambient pod in virtual time.

use isthmus_mesh::model::node_pod::{AmbientPod, Gate, Mode};

use super::*;
use crate::{
    ambient::generations::{Holder, Role},
    pods::State,
};

const SANDBOX: u64 = 7;
const PORTS: ListenerPorts = ListenerPorts { outbound: 40001, dns: 40053 };
const NOTHING: [&str; 0] = [];

/// A pod, and a node on which every job ends at once.
struct Node {
    pod: Pod,
    context: Context,
    marker: Option<Marker>,
    found: Found,
    is_port_free: bool,
    are_listening: bool,
    events: Vec<Event>,
}

fn ambient(has_gate: bool) -> Mode {
    Mode::Ambient(Box::new(AmbientPod { has_gate, addresses: vec![[10, 0, 0, 7].into()], ..AmbientPod::default() }))
}

fn holder(is_serving: bool, has_precedence: bool) -> Option<Holder> {
    Some(Holder { name: "other".into(), is_serving, has_precedence })
}

impl Node {
    fn new(origin: Origin, mode: Mode) -> Self {
        let role = Role { is_working: true, has_proxy: true, is_leader: true, is_terminating: false };
        let mut node = Self {
            pod: Pod::new(SANDBOX, origin),
            context: Context { role, are_probes_ready: true, ..Context::default() },
            marker: None,
            found: Found::Other,
            is_port_free: true,
            are_listening: true,
            events: vec![],
        };
        node.list(mode);
        node
    }

    /// Returns a node whose pod was enrolled while it ran.
    fn enrolled() -> Self {
        let mut node = Self::new(Origin::Unknown, ambient(false));
        node.after(0);
        node.serve(1);
        node.after(5);
        node.events.clear();
        node
    }

    fn list(&mut self, mode: Mode) {
        let name = String::new;
        let pod = NodePod { node: name(), uid: name(), namespace: name(), name: name(), gate: Gate::default(), mode };
        self.context.listed = Some(Arc::new(pod));
    }

    fn serve(&mut self, id: u64) -> Vec<String> {
        self.pod.handle_serving(id, self.context.now);
        self.after(0)
    }

    fn state(&self) -> State {
        self.pod.state(&self.context)
    }

    /// Lets time pass, and returns what the pod then does to its surroundings.
    fn after(&mut self, seconds: u64) -> Vec<String> {
        self.context.now += Duration::from_secs(seconds);
        let mut log = vec![];
        for _ in 0..20 {
            let actions = self.pod.poll(&self.context);
            if actions.is_empty() {
                return log;
            }
            for action in actions {
                match action {
                    Action::Add { id, .. } => log.push(format!("add {id}")),
                    Action::Withdraw(id) => log.push(format!("withdraw {id}")),
                    Action::Retire(id) => log.push(format!("retire {id}")),
                    Action::Run(job) => {
                        let result = self.run(job, &mut log);
                        self.events.extend(self.pod.handle_done(result, self.context.now));
                    }
                }
            }
        }
        panic!("the pod does not come to rest: {log:?}");
    }

    fn run(&mut self, job: Job, log: &mut Vec<String>) -> Result<Done, String> {
        match job {
            Job::Recall => Ok(Done::Recalled(self.marker.clone())),
            Job::Locate(_) => Ok(Done::Located(Location { address: [10, 0, 0, 7].into(), nameservers: vec![] })),
            Job::Listen { .. } | Job::Borrow(_) => {
                log.push(if matches!(job, Job::Listen { .. }) { "listen" } else { "borrow" }.into());
                let is_free = self.is_port_free || matches!(job, Job::Listen { inbound_port: 0, .. });
                is_free.then_some(Done::Listening { id: 1, ports: PORTS }).ok_or_else(|| "in use".into())
            }
            Job::Write(plan) => {
                let parts = [(plan.stage.outbound, " out"), (plan.stage.inbound, " in"), (plan.stage.gate, " gate")];
                log.push(format!("rules{}", String::from_iter(parts.iter().filter(|it| it.0).map(|it| it.1))));
                self.marker = Some(Marker::new(SANDBOX, &plan, BTreeSet::new()));
                let are_listening = std::mem::replace(&mut self.are_listening, true);
                Ok(Done::Written { plan, found: self.found, older_connections: 0, are_listening })
            }
            Job::Clear => {
                log.push("clear".into());
                self.marker = None;
                Ok(Done::Cleared)
            }
        }
    }
}

#[test]
fn after_a_removal_each_step_of_leaving_waits_for_the_other_nodes() {
    let mut node = Node::enrolled();
    node.context.is_removed = true;
    node.list(Mode::Outside { has_gate: false });
    assert_eq!(node.after(0), ["rules out", "withdraw 1"]);
    assert_eq!(node.after(9), NOTHING);
    assert_eq!(node.after(1), ["rules"]);
    assert_eq!(node.after(9), NOTHING);
    assert_eq!(node.after(1), ["retire 1"]);
}

#[test]
fn a_new_pod_is_redirected_at_once_and_its_gate_opens_when_it_is_served_and_its_probes_pass() {
    let mut node = Node::new(Origin::Unknown, ambient(true));
    node.context.are_probes_ready = false;
    assert_eq!(node.after(0), ["listen", "add 1", "rules out in"]);
    assert_eq!(node.serve(1), NOTHING);
    assert_eq!(node.state(), State::Enrolling);
    node.context.are_probes_ready = true;
    assert_eq!(node.after(0), ["rules out in gate"]);
    assert_eq!(node.state(), State::Captured);
    assert_eq!(node.events, [Event::Captured]);
}

#[test]
fn only_the_plugin_gets_rules_for_a_pod_without_an_address() {
    let without_address = || Mode::Ambient(Box::default());
    assert_eq!(Node::new(Origin::Unknown, without_address()).after(0), NOTHING);
    let mut node = Node::new(Origin::Plugin, without_address());
    assert_eq!(node.after(0), ["listen", "rules out in"]);
    node.list(ambient(false));
    assert_eq!(node.after(0), ["rules out in", "add 1"]);
    assert_eq!(node.events, [Event::CapturedByPlugin]);
}

#[test]
fn a_new_sandbox_may_start_only_with_its_rules() {
    let mut node = Node::new(Origin::Plugin, ambient(false));
    node.context.role.is_working = false;
    assert_eq!(node.after(0), NOTHING);
    assert!(!node.pod.may_start());
    node.context.role.is_working = true;
    node.is_port_free = false;
    assert_eq!(node.after(0), ["listen"]);
    assert!(!node.pod.may_start());
    node.is_port_free = true;
    node.after(1);
    assert!(node.pod.may_start());
}

#[test]
fn a_running_pod_gets_inbound_rules_only_after_its_callers_have_had_time() {
    let mut node = Node::new(Origin::Unknown, ambient(false));
    assert_eq!(node.after(0), ["listen", "add 1"]);
    assert_eq!(node.after(60), NOTHING);
    assert_eq!(node.serve(1), ["rules out"]);
    assert_eq!(node.after(4), NOTHING);
    assert_eq!(node.after(1), ["rules out in"]);
}

#[test]
fn the_next_sandbox_of_an_enrolled_pod_is_redirected_at_once() {
    let mut node = Node::enrolled();
    node.pod = Pod::new(SANDBOX + 1, Origin::Unknown);
    node.found = Found::Damaged;
    assert_eq!(node.after(0), ["listen", "add 1", "rules out in"]);
    assert_eq!(node.events, [Event::Captured]);
}

#[test]
fn a_pod_leaves_in_steps_and_keeps_its_table_while_any_generation_has_connections() {
    let mut node = Node::enrolled();
    node.list(Mode::Outside { has_gate: false });
    assert_eq!(node.after(0), ["rules out", "withdraw 1"]);
    assert_eq!(node.after(4), NOTHING);
    assert_eq!(node.after(1), ["rules"]);
    assert_eq!(node.after(1), ["retire 1"]);
    node.context.others.has_retired = true;
    node.pod.handle_idle(1);
    assert_eq!(node.after(0), NOTHING);
    assert_eq!(node.state(), State::Leaving);
    node.context.others.has_retired = false;
    assert_eq!(node.after(0), ["clear"]);
}

#[test]
fn a_pod_that_comes_back_while_it_leaves_keeps_its_listeners() {
    let mut node = Node::enrolled();
    node.list(Mode::Outside { has_gate: false });
    node.after(0);
    node.list(ambient(false));
    assert_eq!(node.after(1), ["add 2", "retire 1"]);
    assert_eq!(node.serve(2), NOTHING);
    assert_eq!(node.after(5), ["rules out in"]);
}

#[test]
fn a_gate_opens_outside_the_mesh_even_without_a_proxy_and_then_counts_as_passed() {
    let mut node = Node::new(Origin::Unknown, Mode::Outside { has_gate: true });
    node.context.role.has_proxy = false;
    assert_eq!(node.after(0), ["rules gate"]);
    node.context.role.has_proxy = true;
    node.list(ambient(true));
    assert_eq!(node.after(0), ["listen", "add 1", "rules"]);
}

#[test]
fn a_pod_that_left_while_no_agent_ran_loses_its_rules() {
    let mut node = Node::enrolled();
    node.pod = Pod::new(SANDBOX, Origin::Unknown);
    node.list(Mode::Outside { has_gate: false });
    assert_eq!(node.after(0), ["clear"]);
}

#[test]
fn a_deleted_pod_keeps_its_rules_and_has_them_repaired() {
    let mut node = Node::enrolled();
    node.context.listed = None;
    node.found = Found::Damaged;
    assert_eq!(node.after(29), NOTHING);
    assert_eq!(node.after(1), ["rules out in"]);
    assert_eq!(node.events, [Event::Repaired]);
}

#[test]
fn a_listener_that_was_shut_down_is_replaced() {
    let mut node = Node::enrolled();
    node.are_listening = false;
    assert_eq!(node.after(30)[..3], ["rules out in", "retire 1", "listen"]);
}

#[test]
fn a_restarted_proxy_gets_the_same_listeners_and_nothing_happens_while_it_is_away() {
    let mut node = Node::enrolled();
    node.context.role.is_working = false;
    assert_eq!(node.after(60), NOTHING);
    node.context.role.is_working = true;
    assert_eq!(node.pod.handle_sync(&[], node.context.now), []);
    assert_eq!(node.after(0), ["add 1", "rules out in"]);
}

#[test]
fn a_restarted_agent_adopts_the_instances_of_its_proxy() {
    let mut node = Node::enrolled();
    node.pod = Pod::new(SANDBOX, Origin::Unknown);
    let held = [
        Held { id: 3, phase: held::Phase::Retired, ports: None },
        Held { id: 4, phase: held::Phase::Serving, ports: Some(PORTS) },
        Held { id: 5, phase: held::Phase::Starting, ports: None },
    ];
    assert_eq!(node.pod.handle_sync(&held, node.context.now), [Action::Retire(5)]);
    assert_eq!(node.after(0), ["rules out in"]);
    assert_eq!(Vec::from_iter(node.pod.instances()), [4, 3, 5]);
    assert_eq!(node.events, []);
}

#[test]
fn a_successor_writes_no_rules_and_the_lender_goes_on_until_the_successor_serves() {
    let mut old = Node::enrolled();
    let mut new = Node::new(Origin::Unknown, ambient(false));
    new.marker.clone_from(&old.marker);
    new.context.others.holder = holder(true, false);
    assert_eq!(new.after(0), ["borrow", "add 1"]);
    old.context.role.is_leader = false;
    old.context.others.holder = holder(false, true);
    assert_eq!(old.after(30), ["rules out in"]);
    assert_eq!(new.serve(1), ["rules out in"]);
    old.context.others.holder = holder(true, true);
    assert_eq!(old.after(60), ["retire 1"]);
    assert_eq!(old.state(), State::Elsewhere);

    old.context.role.is_leader = true;
    old.context.others.holder = holder(true, false);
    assert_eq!(old.after(0), ["borrow", "add 1"], "the successor terminates, as in a rollback");
}

#[test]
fn a_terminating_generation_borrows_nothing() {
    let mut node = Node::new(Origin::Unknown, ambient(false));
    node.context.role.is_terminating = true;
    node.context.others.holder = holder(true, false);
    assert_eq!(node.after(0), NOTHING);
}

#[test]
fn a_port_in_use_is_reported_once_that_lasts_and_the_pod_is_captured_at_another_port() {
    let mut node = Node::new(Origin::Unknown, ambient(true));
    node.is_port_free = false;
    for seconds in [0, 1, 1, 1] {
        assert_eq!(node.after(seconds), ["listen"]);
    }
    assert_eq!(node.after(1), NOTHING);
    assert_eq!(node.state(), State::Waiting);
    node.after(1);
    assert_eq!(node.events, [Event::Failed { cause: "in use".into(), is_new: true }]);
    assert_eq!(node.pod.error(), Some("in use"));
    assert_eq!(node.after(4), ["listen", "add 1", "rules out in"]);
}
