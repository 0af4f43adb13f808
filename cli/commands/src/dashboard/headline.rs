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
use isthmus_output::{
    internal::{fit, is_brief, width},
    stdout,
    terminal::TerminalSize,
};

use super::problem_lines;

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
    let mesh = loop {
        if let Some(mesh) = in_time(controls.next()?).await {
            break mesh;
        }
    };
    let reports = |name: &str| mesh.clusters.iter().any(|cluster| cluster.name == name && cluster.reporting);
    let others = join_all(controls.filter(|control| !reports(&control.cluster)).map(in_time)).await;
    Some(others.into_iter().flatten().fold(mesh, combine))
}

/// Returns the view that speaks for the mesh, with what the other view adds.
fn combine(mut mesh: Mesh, mut other: Mesh) -> Mesh {
    // A cluster that was reinstalled knows no mesh, so one that misses it speaks for the whole.
    let is_reinstalled = mesh.clusters.len() <= 1 && has_cluster(&other, &mesh.observer) && !is_ejected(&other, &mesh);
    if is_reinstalled || is_ejected(&mesh, &other) {
        std::mem::swap(&mut mesh, &mut other);
    }
    if is_ejected(&other, &mesh) {
        // To an ejected cluster all members look down, which says nothing about the mesh.
        let own = other.summary.problems.into_iter().filter(|problem| problem.kind == ProblemKind::TakenOver);
        mesh.summary.problems.extend(own);
        let detail = format!("{} {} runs, but is not a member of the mesh.", mesh.summary.detail, other.observer);
        mesh.summary.detail = detail.trim_start().to_owned();
    } else {
        merge(&mut mesh.summary, other.summary);
    }
    mesh
}

/// Returns true if the observer of `view` still counts the observer of `members` as a member, but not the reverse.
fn is_ejected(view: &Mesh, members: &Mesh) -> bool {
    // A member that is left alone looks like one that was reinstalled. Only what it tells the other cluster differs.
    let is_told = view.summary.problems.iter().any(|problem| problem.kind == ProblemKind::TakenOver);
    has_cluster(view, &members.observer)
        && !has_cluster(members, &view.observer)
        && (members.clusters.len() > 1 || is_told)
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
    // From this kind on, the diagnosis has ranked the problems by their evidence, and that order stays.
    situation.problems.sort_by_key(|problem| (!problem.kind.breaks_promise(), problem.kind.min(ProblemKind::Hanging)));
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
pub fn print(situation: &Situation, tables: &str) {
    stdout::write_text(&arrange(situation, tables, std::io::stdout().is_terminal().then(TerminalSize::current)));
}

/// Puts the situation where it is seen: first in a pipe or a file, and last in a terminal, where the top scrolls off.
fn arrange(situation: &Situation, tables: &str, terminal: Option<TerminalSize>) -> String {
    let diagnosis = render(Some(situation));
    let Some(size) = terminal else { return diagnosis + tables };
    let wrapped = fit(&diagnosis, Some(size.columns));
    let rows: usize = wrapped.lines().map(|line| line.chars().count().div_ceil(size.columns).max(1)).sum();
    if rows < size.rows {
        format!("{tables}\n{}\n", diagnosis.trim_end())
    } else {
        // The problems alone push the headline off the screen, so it is repeated.
        format!("{tables}\n{diagnosis}{}\n", printable(&situation.headline))
    }
}

/// Returns the lines of each problem, with its victims under it.
pub fn render_problems(problems: &[Problem]) -> String {
    printable_lines(&problem_lines::render(problems, width().filter(|_| is_brief())))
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
    use isthmus_dashboard::api::Cluster;

    use super::*;

    /// Returns the view of the first of these members.
    fn view(members: &[&str], summary: Situation) -> Mesh {
        let mut mesh = Mesh::default();
        mesh.observer = members[0].into();
        mesh.clusters = members.iter().map(|name| Cluster { name: (*name).into(), ..Cluster::default() }).collect();
        mesh.summary = summary;
        mesh
    }

    #[test]
    fn the_members_speak_for_the_mesh_after_an_ejection_whoever_is_asked_first() {
        use ProblemKind::{NoPath, TakenOver};
        for members in [&["east"][..], &["east", "west"]] {
            let of_members = view(members, situation(Level::Ok, "All is well.", &[]));
            let alone = situation(Level::Warning, "north is alone.", &[(TakenOver, "north"), (NoPath, "east")]);
            let of_ejected = view(&[&["north"], members].concat(), alone);
            for mesh in [combine(of_members.clone(), of_ejected.clone()), combine(of_ejected, of_members)] {
                assert_eq!((mesh.observer.as_str(), mesh.summary.level), ("east", Level::Ok));
                let expected = "All is well.\nnorth runs, but is not a member of the mesh.\n! TakenOver north\n\n";
                assert_eq!(render(Some(&mesh.summary)), expected);
            }
        }
    }

    #[test]
    fn a_cluster_that_misses_a_reinstalled_one_speaks_for_the_mesh() {
        let of_reinstalled = view(&["east"], situation(Level::Ok, "east is healthy.", &[]));
        let of_member = view(&["west", "east"], situation(Level::Warning, "east is down.", &[]));
        for mesh in [combine(of_reinstalled.clone(), of_member.clone()), combine(of_member, of_reinstalled)] {
            assert_eq!((mesh.observer.as_str(), mesh.summary.headline.as_str()), ("west", "east is down."));
        }
    }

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
        let text = |rows: Option<usize>| arrange(&down, "table\n", rows.map(|rows| TerminalSize { rows, columns: 80 }));
        assert_eq!(text(None), "west is down.\n! NoPath west\n\ntable\n");
        assert_eq!(text(Some(24)), "table\n\nwest is down.\n! NoPath west\n");
        assert!(text(Some(2)).ends_with("\n\nwest is down.\n"));
    }
}
