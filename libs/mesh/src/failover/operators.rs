//! Finds the operators of a cluster: the clusters whose policies and operations apply to it (docs/architecture/decisions.md, 10). A
//! cluster is always its own operator. The others are those that it declares or, if it declares none, the operators of
//! the mesh.

use crate::{
    name::ClusterName,
    statement::{Content, operation::Action},
};

/// Returns the operators that a cluster declares in its statements, if it does.
#[must_use]
pub fn declared<'a>(contents: impl IntoIterator<Item = &'a Content>) -> Option<&'a [ClusterName]> {
    contents.into_iter().find_map(|content| match content {
        Content::Operators { clusters } => Some(clusters.as_slice()),
        _ => None,
    })
}

/// Returns all clusters whose policies and operations apply to `cluster`, itself first. `declared` are the operators
/// that it declares, `mesh_operators` those of the mesh.
#[must_use]
pub fn effective(
    cluster: &ClusterName,
    declared: Option<&[ClusterName]>,
    mesh_operators: &[ClusterName],
) -> Vec<ClusterName> {
    let others = declared.unwrap_or(mesh_operators).iter().filter(|other| *other != cluster);
    std::iter::once(cluster).chain(others).cloned().collect()
}

/// Returns true if an operation that `issuer` started applies to a cluster with these `operators`
/// ([`effective`]). Any cluster may drain itself or one of its zones, or evacuate a service from itself.
#[must_use]
pub fn is_authorized(action: &Action, issuer: &ClusterName, operators: &[ClusterName]) -> bool {
    let is_for_itself = matches!(action, Action::Drain { .. } | Action::DrainZone { .. } | Action::Evacuate { .. })
        && action.cluster() == issuer;
    is_for_itself || operators.contains(issuer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_operators_of_a_cluster_are_itself_and_those_it_declares_or_else_those_of_the_mesh() {
        let [east, west, eu] = ["east", "west", "eu"].map(|name| name.parse::<ClusterName>().unwrap());
        let mesh = [east.clone()];
        assert_eq!(effective(&west, None, &mesh), [west.clone(), east.clone()]);
        assert_eq!(effective(&west, Some(std::slice::from_ref(&eu)), &mesh), [west.clone(), eu]);
        assert_eq!(effective(&west, Some(&[]), &mesh), vec![west], "only itself");
        assert_eq!(effective(&east, None, &mesh), vec![east.clone()]);
    }

    #[test]
    fn a_cluster_may_always_drain_itself_and_others_only_as_their_operator() {
        let [eu, us, west, other] = ["eu", "us", "west", "other"].map(|name| name.parse::<ClusterName>().unwrap());
        let drain = Action::Drain { cluster: eu.clone(), over: std::time::Duration::ZERO };
        let drill = Action::Drill { cluster: eu.clone() };
        let operators = [west, us.clone()];
        assert!(is_authorized(&drain, &eu, &operators) && is_authorized(&drain, &us, &operators));
        assert!(!is_authorized(&drain, &other, &operators));
        assert!(is_authorized(&drill, &us, &operators));
        assert!(!is_authorized(&drill, &eu, &operators), "only operators may start a drill");
    }
}
