//! Pure: warns while the mesh trusts the roots of a running Istio.

use isthmus_access::injection::injection_values;
use serde_json::Value;

use super::finding::Finding;

/// `config_map` is that of the installation. Invalid settings are a finding of the injection.
pub fn finding(config_map: &Value) -> Option<Finding> {
    injection_values(config_map).ok()?.istio?;
    let message = "istio.coexist is on, so whoever has Istio's root can claim any workload at a sidecar";
    let remedy = "move the namespaces that `isthmus migrate status` lists, and then run `isthmus migrate finish`";
    Some(Finding::warning("Istio's roots", message).remedy(remedy))
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_install::{release::Release, render};

    #[test]
    fn there_is_a_warning_only_while_istio_is_trusted() {
        for is_on in [true, false] {
            let settings = [format!("istio.coexist={is_on}").parse().unwrap()];
            let objects = render::manifests(&Release::new("east", "mesh.local", None, &settings), true).unwrap();
            let config_map = objects.iter().find(|object| object.matches("ConfigMap", "isthmus")).unwrap();
            assert_eq!(finding(&config_map.document).is_some(), is_on);
        }
    }
}
