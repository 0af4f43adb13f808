//! A file or a folder that control cannot open may have any policy for any workload. Unless an earlier version of it is in
//! force, it counts as an invalid policy of the root namespace, which denies all requests.

use std::sync::Arc;

use isthmus_config::{
    compile::Files,
    resource::{Body, Metadata, Object, istio::security::SecuritySpec},
};
use isthmus_mesh::name::SYSTEM_NAMESPACE;

/// The name of that policy, which traces and access logs show.
pub(crate) const POLICY_NAME: &str = "unreadable-file";

/// Adds the policy to each of these files and folders.
pub(super) fn deny_all<'a>(active: &mut Files, names: impl Iterator<Item = &'a String>) {
    let mut denial = None;
    for name in names {
        let denial = denial.get_or_insert_with(|| Arc::new(policy(root_namespace(active))));
        // A rejected version that could still be read may have left constraints, which a denial does not replace.
        let recovered = active.get(name).into_iter().flat_map(|objects| objects.iter().cloned());
        let objects = std::iter::once(Arc::clone(denial)).chain(recovered).collect();
        active.insert(name.clone(), Arc::new(objects));
    }
}

fn policy(namespace: &str) -> Object {
    Object {
        line: 0,
        metadata: Metadata { name: POLICY_NAME.into(), namespace: namespace.into(), ..Metadata::default() },
        body: Body::Security(SecuritySpec::Invalid("AuthorizationPolicy", Box::default())),
        source: Default::default(),
    }
}

/// The first mesh configuration counts, as in the compiler.
pub(super) fn root_namespace(files: &Files) -> &str {
    let config = files.values().flat_map(|objects| objects.iter()).find_map(|object| match &object.body {
        Body::MeshConfig(config) => Some(config),
        _ => None,
    });
    let configured = config.and_then(|config| config.root_namespace.as_deref());
    configured.filter(|name| !name.is_empty()).unwrap_or(SYSTEM_NAMESPACE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        objects::{self, Objects},
        sources::last_valid::{Unreadable, ValidatedFiles},
    };

    fn set(files: &mut ValidatedFiles<Arc<Objects>>, name: &str) {
        files.set(name, "".into(), objects::parse(name, "").map(Arc::new));
    }

    fn denying(files: &ValidatedFiles<Arc<Objects>>) -> Vec<String> {
        let mut active = files.active().clone();
        deny_all(&mut active, files.unknown());
        active.iter().filter(|(_, objects)| !objects.is_empty()).map(|(name, _)| name.clone()).collect()
    }

    #[test]
    fn only_what_was_never_read_denies_and_only_until_it_is_read_or_removed() {
        let mut files = ValidatedFiles::default();
        set(&mut files, "old.yaml");
        set(&mut files, "old/a.yaml");
        for name in ["old.yaml", "old/", "new.yaml", "new/"] {
            files.mark_unreadable(name, Unreadable { reason: "permission denied".into(), partial_text: None });
        }
        files.mark_unreadable("large.yaml", Unreadable { reason: "too large".into(), partial_text: Some("".into()) });
        assert_eq!(denying(&files), ["new.yaml", "new/"]);
        set(&mut files, "new.yaml");
        files.remove("new/");
        assert!(denying(&files).is_empty());
    }
}
