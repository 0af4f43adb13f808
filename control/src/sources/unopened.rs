//! A file or a folder that control cannot open may have any policy. Unless an earlier version of it is in force, it counts
//! as an invalid policy of each namespace that it can concern. Where these are not known, it counts as an invalid policy of
//! the root namespace, which denies all requests.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_config::{
    compile::Files,
    resource::{
        Body, Metadata, Object,
        internal::{namespaces_of_text, whole_namespace},
        istio::{policy_target::Selection, security::SecuritySpec},
    },
};
use isthmus_mesh::name::{SYSTEM_NAMESPACE, ServiceName};

use super::last_valid::ValidatedFiles;
use crate::objects::Objects;

/// The name of that policy, which traces and access logs show.
pub(crate) const POLICY_NAME: &str = "unreadable-file";
/// The end of the name of a folder that has the objects of one namespace, as in `blogs.namespace`.
const FOLDER_SUFFIX: &str = ".namespace";

/// Adds the policies to each file and folder whose content is unknown.
pub(super) fn deny(active: &mut Files, files: &ValidatedFiles<Arc<Objects>>) {
    if files.unknown().next().is_none() {
        return;
    }
    let root = root_namespace(active).to_owned();
    let is_for_all = |namespace: &String| *namespace == root || DEFAULT_ROOTS.contains(&namespace.as_str());
    let readable = active.clone();
    for name in files.unknown() {
        let denials = match concerned(name, &readable, files).filter(|namespaces| !namespaces.iter().any(is_for_all)) {
            Some(namespaces) => namespaces.iter().map(|namespace| policy(namespace, whole_namespace())).collect(),
            None => vec![policy(&root, Selection::default())],
        };
        // A rejected version that could still be read may have left constraints, which a denial does not replace.
        let recovered = active.get(name).into_iter().flat_map(|objects| objects.iter().cloned());
        let objects = denials.into_iter().map(Arc::new).chain(recovered).collect();
        active.insert(name.clone(), Arc::new(objects));
    }
}

/// The namespaces whose policies may be for the whole cluster without any mesh configuration.
pub(super) const DEFAULT_ROOTS: [&str; 2] = [SYSTEM_NAMESPACE, "istio-system"];

/// Returns the namespaces that an unknown file or folder can concern. `None`: any.
fn concerned(name: &str, readable: &Files, files: &ValidatedFiles<Arc<Objects>>) -> Option<BTreeSet<String>> {
    let mut namespaces = BTreeSet::new();
    if let Some((folder, namespace)) = folder_of_namespace(name) {
        namespaces.insert(namespace.to_owned());
        // A folder that does not keep to its namespace may do the same in the file that cannot be read.
        for object in readable.with_prefix(folder).flat_map(|(_, objects)| objects.iter()) {
            namespaces.insert(match object.body {
                Body::MeshCluster(_) | Body::MeshConfig(_) => return None,
                Body::Namespace => object.metadata.name.clone(),
                _ => object.metadata.namespace.clone(),
            });
        }
    }
    for (file, text) in files.rejected_at(name) {
        let of_folder = folder_of_namespace(file).map(|(_, namespace)| namespace);
        namespaces.extend(namespaces_of_text(text, of_folder).into_iter().collect::<Option<Vec<_>>>()?);
    }
    Some(namespaces).filter(|namespaces| !namespaces.is_empty())
}

/// Returns the outermost folder in a path that is declared for one namespace, with its slash, and that namespace.
pub(super) fn folder_of_namespace(path: &str) -> Option<(&str, &str)> {
    path.match_indices('/').find_map(|(end, _)| {
        let namespace = path.get(..end)?.rsplit('/').next()?.strip_suffix(FOLDER_SUFFIX)?;
        ServiceName::new(namespace, "any").ok()?;
        Some((path.get(..=end)?, namespace))
    })
}

fn policy(namespace: &str, selection: Selection) -> Object {
    Object {
        line: 0,
        metadata: Metadata { name: POLICY_NAME.into(), namespace: namespace.into(), ..Metadata::default() },
        body: Body::Security(SecuritySpec::Invalid("AuthorizationPolicy", Box::new(selection))),
        source: Default::default(),
    }
}

/// Returns the namespace that one of these policies is confined to. `None`: it is for the whole cluster.
pub(crate) fn denied_namespace(policy: &Object) -> Option<&str> {
    let Body::Security(SecuritySpec::Invalid(_, selection)) = &policy.body else { return None };
    (!selection.target_refs.is_empty()).then_some(policy.metadata.namespace.as_str())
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
    use crate::{objects, sources::last_valid::Unreadable};

    fn set(files: &mut ValidatedFiles<Arc<Objects>>, name: &str) {
        files.set(name, "".into(), objects::parse(name, "").map(Arc::new));
    }

    fn denying(files: &ValidatedFiles<Arc<Objects>>) -> Vec<String> {
        let mut active = files.active().clone();
        deny(&mut active, files);
        active.iter().filter(|(_, objects)| !objects.is_empty()).map(|(name, _)| name.clone()).collect()
    }

    /// Returns the namespaces that are denied once `name` cannot be opened, after these files were read. `*` is the cluster.
    fn denied(read: &[(&str, &str)], name: &str) -> Vec<String> {
        let mut files = ValidatedFiles::default();
        for (file, text) in read {
            files.set(file, (*text).into(), objects::parse(file, text).map(Arc::new));
        }
        files.mark_unreadable(name, Unreadable { reason: "permission denied".into(), partial_text: None });
        let mut active = files.active().clone();
        deny(&mut active, &files);
        active[name].iter().map(|policy| denied_namespace(policy).unwrap_or("*").to_owned()).collect()
    }

    fn service(namespace: &str, ports: &str) -> String {
        format!(
            "apiVersion: v1\nkind: Service\nmetadata: {{name: a, namespace: {namespace}}}\nspec: {{ports: {ports}}}\n"
        )
    }

    #[test]
    fn a_file_denies_only_the_namespaces_that_it_named_when_it_was_read_last() {
        let broken = service("blogs", "[");
        assert_eq!(denied(&[("a.yaml", &broken)], "a.yaml"), ["blogs"]);
        assert_eq!(denied(&[("team/a.yaml", &broken)], "team/"), ["blogs"]);
        assert_eq!(denied(&[("a.yaml", &broken)], "b.yaml"), ["*"]);
        let cut = "apiVersion: v1\nkind: Service\nmetadata:\n  name: \"a";
        assert_eq!(denied(&[("a.yaml", cut)], "a.yaml"), ["*"]);
        assert_eq!(denied(&[("blogs.namespace/a.yaml", cut)], "blogs.namespace/a.yaml"), ["blogs"]);
        for namespace in ["istio-system", "$NAMESPACE"] {
            assert_eq!(denied(&[("a.yaml", &format!("{broken}---\n{}", service(namespace, "1")))], "a.yaml"), ["*"]);
        }
    }

    #[test]
    fn the_folder_of_a_namespace_denies_that_namespace_and_those_that_its_other_files_name() {
        for name in ["blogs.namespace/", "teams/blogs.namespace/web/a.yaml"] {
            assert_eq!(denied(&[], name), ["blogs"]);
        }
        for name in ["blogs/a.yaml", "my_blogs.namespace/a.yaml", "isthmus-system.namespace/"] {
            assert_eq!(denied(&[], name), ["*"]);
        }
        let of_shop = service("shop", "[{port: 80}]");
        assert_eq!(denied(&[("blogs.namespace/b.yaml", &of_shop)], "blogs.namespace/a.yaml"), ["blogs", "shop"]);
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
