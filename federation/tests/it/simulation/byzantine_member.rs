//! A byzantine member. It runs like all others, and also forges statements and commands of other clusters in every
//! possible way.

use std::sync::Arc;

use isthmus_federation::state::Command;
use isthmus_types::statement::{ClusterInfo, Content, Version};
use isthmus_wire::federation::{SignedStatement, session_frame::Body};

use crate::simulation::{
    control::snapshot,
    fixtures::{self, JoinToken},
    member::Member,
    mesh::SimulatedMesh,
    network::Message,
    types::sleep_ms,
};

/// Forges until the phase with faults ends.
pub async fn run(mesh: Arc<SimulatedMesh>, at: usize) {
    let forger = mesh.clusters[at].context.forger.clone();
    forger.set(mesh.name(at), true);
    while mesh.is_running() && !mesh.is_healed() {
        sleep_ms(100 + mesh.random_below(500)).await;
        let Some(attacker) = mesh.member(at) else { continue };
        let victim = mesh.random_below(mesh.clusters.len() as u64) as usize;
        if victim == at {
            continue;
        }
        let victim = mesh.name(victim).to_owned();
        match mesh.random_below(10) {
            0 => relay(&mesh, &attacker, forged_statement(&attacker, &victim)),
            1 => relay_tampered(&mesh, &attacker),
            2 => relay_delayed(&mesh, &attacker).await,
            3 => propose(&mesh, &attacker, fixtures::statements(&[forged_statement(&attacker, &victim)])).await,
            4 => propose(&mesh, &attacker, invented_member(&mesh, &attacker, &victim)).await,
            5 => replace_cluster(&mesh, &attacker, &victim).await,
            6 => rewrite_token(&mesh, &attacker).await,
            7 => propose(&mesh, &attacker, forged_ejection(&mesh, &attacker, &victim)).await,
            8 => {
                propose(&mesh, &attacker, fixtures::operators(attacker.cluster(), mesh.name(0), 1, &attacker.key)).await
            }
            _ => drop(attacker.raft().trigger().elect(false).await),
        }
    }
    forger.set(mesh.name(at), false);
}

/// Returns an ejection that the operator did not sign, or one of the byzantine member itself.
fn forged_ejection(mesh: &SimulatedMesh, attacker: &Member, victim: &str) -> Command {
    let record = attacker.store.members().into_iter().find(|record| record.cluster == victim).unwrap_or_default();
    let author = if mesh.random_below(2) == 0 { mesh.name(0) } else { attacker.cluster() };
    fixtures::eject(&record, author, &attacker.key)
}

/// Returns a statement of the victim with a newer version, signed with the wrong key.
fn forged_statement(attacker: &Member, victim: &str) -> SignedStatement {
    let content = Content::ClusterInfo(ClusterInfo { region: "forged".into(), ..ClusterInfo::default() });
    let highest = attacker.store.highest_version(victim);
    fixtures::statement(
        victim,
        &content,
        Version { epoch: highest.epoch.max(1), number: highest.number + 7 },
        &attacker.key,
    )
}

fn relay(mesh: &SimulatedMesh, attacker: &Member, statement: SignedStatement) {
    mesh.checker.log(&format!(
        "{} relays {} {}.{}",
        attacker.cluster(),
        statement.cluster,
        statement.epoch,
        statement.number
    ));
    for cluster in mesh.clusters.iter().filter(|cluster| cluster.context.cluster != attacker.cluster()) {
        let message = Message::Frame(Body::Delta(statement.clone()));
        mesh.network.send(attacker.cluster(), &cluster.context.cluster, message);
    }
}

/// Relays a statement of another cluster with one changed field and the old signature.
fn relay_tampered(mesh: &SimulatedMesh, attacker: &Member) {
    let statements = snapshot(&attacker.store).statements;
    let Some(mut statement) = pick(mesh, statements) else { return };
    match mesh.random_below(4) {
        0 => statement.number += 1,
        1 => statement.epoch += 1,
        2 => statement.key = "card".into(),
        _ => {
            let content = Content::Deleted { key: statement.key.clone() };
            statement.content = serde_json::to_vec(&content).expect("content is JSON");
        }
    }
    if statement.cluster != attacker.cluster() {
        relay(mesh, attacker, statement);
    }
}

/// Relays a genuine statement of another cluster late.
async fn relay_delayed(mesh: &SimulatedMesh, attacker: &Member) {
    if let Some(statement) = pick(mesh, snapshot(&attacker.store).statements) {
        sleep_ms(mesh.random_below(2000)).await;
        relay(mesh, attacker, statement);
    }
}

fn pick<T>(mesh: &SimulatedMesh, mut from: Vec<T>) -> Option<T> {
    (!from.is_empty()).then(|| from.swap_remove(mesh.random_below(from.len() as u64) as usize))
}

/// Writes a command, through the leader if necessary.
async fn propose(mesh: &SimulatedMesh, attacker: &Member, command: Command) {
    let outcome = attacker.write(&command).await;
    mesh.checker.log(&format!("{} proposed {command}: {outcome:?}", attacker.cluster()));
}

/// Returns a join entry that the victim did not countersign, with a token that it did not issue.
fn invented_member(mesh: &SimulatedMesh, attacker: &Member, victim: &str) -> Command {
    let key = fixtures::key(mesh.random_below(u64::MAX));
    let id = format!("lie{}", mesh.random_below(1 << 32));
    let token = JoinToken { id, cluster: "atlantis".into(), issuer: victim.into(), secret: vec![] };
    fixtures::join(&fixtures::request(&token, &key), victim, &attacker.key, 90)
}

/// Tries to replace the victim, with a token that the byzantine member issued and countersigned itself.
async fn replace_cluster(mesh: &SimulatedMesh, attacker: &Member, victim: &str) {
    let key = fixtures::key(mesh.random_below(u64::MAX));
    let id = format!("usurp{}", mesh.random_below(1 << 32));
    let token = JoinToken { id, cluster: victim.into(), issuer: attacker.cluster().into(), secret: vec![] };
    propose(mesh, attacker, fixtures::token(&token, &attacker.key)).await;
    let next = attacker.state_machine.with_state(|state| state.next_raft_id());
    propose(mesh, attacker, fixtures::join(&fixtures::request(&token, &key), attacker.cluster(), &attacker.key, next))
        .await;
}

/// Writes a token again that was issued before, and may have been redeemed.
async fn rewrite_token(mesh: &SimulatedMesh, attacker: &Member) {
    let tokens = mesh.tokens.lock().clone();
    if let Some((token, command)) = pick(mesh, tokens) {
        mesh.checker.log(&format!("{} writes token {} again", attacker.cluster(), token.id));
        propose(mesh, attacker, command).await;
    }
}
