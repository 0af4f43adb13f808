//! The sentences at the top of the dashboard and the problems below them, which control writes.

use std::{io::IsTerminal, net::SocketAddr, time::Duration};

use futures_util::future::join_all;
use isthmus_access::target::{ControlPlane, MeshTarget};
use isthmus_args::ControlSelector;
use isthmus_client::admin;
use isthmus_dashboard::api::{
    Level,
    overview::{Mesh, Problem, ProblemKind, Situation},
};
use isthmus_output::{stdout, terminal::TerminalSize};

/// A control plane that hangs delays the status by this time.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the mesh as the first control plane that responds sees it. Those of earlier releases have no answer.
///
/// A cluster that has lost the others may be the only one that knows why. So the control planes that do not report to the
/// first one are asked too, and add their problems.
pub async fn find(target: &MeshTarget) -> Option<Mesh> {
    find_among(&target.control_planes(&ControlSelector { at: None, control: None }).await.ok()?).await
}

/// Returns the same as [`find`], from some control planes.
pub async fn find_among(controls: &[ControlPlane]) -> Option<Mesh> {
    let mut controls = controls.iter();
    let mut mesh = loop {
        if let Some(mesh) = in_time(controls.next()?).await {
            break mesh;
        }
    };
    let reports = |name: &str| mesh.clusters.iter().any(|cluster| cluster.name == name && cluster.reporting);
    let others = join_all(controls.filter(|control| !reports(&control.cluster)).map(in_time)).await;
    for mut other in others.into_iter().flatten() {
        // A cluster that was reinstalled knows no mesh, so one that misses it speaks for the whole. An ejected cluster
        // also misses the first one, which then still has its other members.
        if mesh.clusters.len() <= 1 && has_cluster(&other, &mesh.observer) {
            std::mem::swap(&mut mesh, &mut other);
        }
        merge(&mut mesh.summary, other.summary);
    }
    Some(mesh)
}

fn has_cluster(mesh: &Mesh, name: &str) -> bool {
    mesh.clusters.iter().any(|cluster| cluster.name == name)
}

/// Returns the mesh as one control plane sees it; `None` if it does not answer within seconds.
pub async fn in_time(control: &ControlPlane) -> Option<Mesh> {
    let answer = tokio::time::timeout(TIMEOUT, admin::get_json(control.admin_address, "/api/v1/mesh")).await;
    serde_json::from_value(answer.ok()?.ok()?).ok()
}

/// Adds what another cluster knows. Its headline counts if the first has no warning, or only it knows that it has moved.
fn merge(situation: &mut Situation, other: Situation) {
    let has_moved =
        |situation: &Situation| situation.problems.iter().any(|one| one.kind == ProblemKind::AddressChanged);
    let knows_better =
        situation.level < Level::Warning && other.level >= Level::Warning || has_moved(&other) && !has_moved(situation);
    if knows_better {
        situation.level = situation.level.max(other.level);
        situation.headline = other.headline;
        situation.detail = other.detail;
    }
    for problem in other.problems {
        let is_same = |known: &Problem| {
            known.kind == problem.kind && known.cluster == problem.cluster && known.service == problem.service
        };
        if !situation.problems.iter().any(is_same) {
            situation.problems.push(problem);
        }
    }
    situation.problems.sort_by_key(|problem| (!problem.kind.breaks_promise(), problem.kind));
}

pub async fn of_control(admin: SocketAddr) -> Option<Situation> {
    serde_json::from_value(admin::get_json(admin, "/api/v1/mesh").await.ok()?.get_mut("summary")?.take()).ok()
}

/// Returns headline, detail and problems with an empty line after them, or nothing.
pub fn render(situation: Option<&Situation>) -> String {
    let Some(Situation { headline, detail, problems, .. }) = situation else { return String::new() };
    printable_lines(&[headline.clone(), detail.clone()]) + &render_problems(problems) + "\n"
}

/// Prints the situation with the tables of `isthmus status`.
pub fn print_with(situation: Option<&Situation>, tables: &str) {
    stdout::write_text(&arrange(situation, tables, std::io::stdout().is_terminal().then(TerminalSize::current)));
}

/// Puts the situation where it is seen: first in a pipe or a file, and last in a terminal, where the top scrolls off.
fn arrange(situation: Option<&Situation>, tables: &str, terminal: Option<TerminalSize>) -> String {
    let diagnosis = render(situation);
    let Some((situation, size)) = situation.zip(terminal) else { return diagnosis + tables };
    let rows: usize = diagnosis.lines().map(|line| line.chars().count().div_ceil(size.columns).max(1)).sum();
    if rows < size.rows {
        format!("{tables}\n{}\n", diagnosis.trim_end())
    } else {
        // The problems alone push the headline off the screen, so it is repeated.
        format!("{tables}\n{diagnosis}{}\n", printable(&situation.headline))
    }
}

/// Returns a line for each problem, and one for its remedy.
pub fn render_problems(problems: &[Problem]) -> String {
    let mut lines = vec![];
    for Problem { text, remedy, seen_from, .. } in problems {
        let observers =
            if seen_from.is_empty() { String::new() } else { format!(" (seen from {})", seen_from.join(", ")) };
        lines.push(format!("! {text}{observers}"));
        lines.push(format!("    {remedy}"));
    }
    printable_lines(&lines)
}

fn printable_lines(lines: &[String]) -> String {
    lines.iter().filter(|line| !line.trim().is_empty()).map(|line| printable(line) + "\n").collect()
}

/// Removes control characters, because texts of other clusters must not command the terminal.
pub fn printable(text: &str) -> String {
    text.replace(isthmus_mesh::escape::is_special, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn situation(level: Level, headline: &str, problems: &[(ProblemKind, &str)]) -> Situation {
        let problem = |(kind, cluster): &(ProblemKind, &str)| {
            let mut problem = Problem::default();
            problem.kind = *kind;
            problem.cluster = Some((*cluster).into());
            problem.text = format!("{kind:?} {cluster}");
            problem
        };
        let mut situation = Situation::default();
        situation.level = level;
        situation.headline = headline.into();
        situation.problems = problems.iter().map(problem).collect();
        situation
    }

    #[test]
    fn a_cluster_that_has_moved_gives_the_headline_and_an_isolated_one_does_not() {
        use ProblemKind::{AddressChanged, NoPath};
        let mut first = situation(Level::Warning, "west is down.", &[(NoPath, "west")]);
        merge(&mut first, situation(Level::Critical, "north is alone.", &[(NoPath, "west"), (NoPath, "east")]));
        assert_eq!(render(Some(&first)), "west is down.\n! NoPath west\n! NoPath east\n\n");
        merge(&mut first, situation(Level::Warning, "west has moved.", &[(AddressChanged, "west")]));
        assert!(render(Some(&first)).starts_with("west has moved.\n! AddressChanged west\n"));
    }

    #[test]
    fn a_warning_of_another_cluster_replaces_a_healthy_headline() {
        let mut first = situation(Level::Ok, "east is healthy.", &[]);
        let mut other = situation(Level::Warning, "east is down.", &[(ProblemKind::Reinstalled, "east")]);
        other.problems[0].seen_from = vec!["west".into()];
        other.problems[0].remedy = "join\x1b[2J".into();
        merge(&mut first, other);
        assert_eq!(render(Some(&first)), "east is down.\n! Reinstalled east (seen from west)\n    join [2J\n\n");
    }

    #[test]
    fn the_diagnosis_comes_first_in_a_pipe_and_stays_on_the_screen_of_a_terminal() {
        let down = situation(Level::Warning, "west is down.", &[(ProblemKind::NoPath, "west")]);
        let text =
            |rows: Option<usize>| arrange(Some(&down), "table\n", rows.map(|rows| TerminalSize { rows, columns: 80 }));
        assert_eq!(text(None), "west is down.\n! NoPath west\n\ntable\n");
        assert_eq!(text(Some(24)), "table\n\nwest is down.\n! NoPath west\n");
        assert!(text(Some(2)).ends_with("\n\nwest is down.\n"));
    }
}
