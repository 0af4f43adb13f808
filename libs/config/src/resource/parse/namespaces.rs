//! Finds the namespaces that a refused text concerns, so that its denials can spare the other namespaces.

use std::collections::BTreeSet;

use isthmus_mesh::name::ServiceName;

use super::{
    DEFAULT_NAMESPACE,
    cut_namespace::{ELLIPSIS, cut_namespace},
    invalid_policy::{field, first_text, head_of_text, metadata},
    spelling::resembles,
    text,
};

/// The characters by which the placeholder of a template is known, as in `${NAMESPACE}`, `<namespace>` or `__NS__`.
const PLACEHOLDER_MARKS: [&str; 8] = ["$", "{", "<", "%", "(", "[", "@", "__"];

/// Returns the namespace of each document of a text, which need not be YAML. It is `None` for a document that may concern
/// the whole cluster. `of_folder` stands for a namespace that is not known.
#[must_use]
pub fn namespaces_of_text(text: &str, of_folder: Option<&str>) -> BTreeSet<Option<String>> {
    let documents = text::split(text).into_iter().flat_map(text::split_unmarked).flat_map(text::split_items);
    let namespace = |document: text::DocumentText<'_>| {
        let head = head_of_text(document);
        let metadata = metadata(&head, DEFAULT_NAMESPACE);
        let namespace = match field(&head, "kind").and_then(first_text)? {
            "MeshCluster" | "IstioOperator" => return None,
            "Namespace" => metadata.name,
            kind => cut_namespace(kind, &head, document.text).unwrap_or(metadata.namespace),
        };
        Some(namespace).filter(|namespace| can_exist(namespace)).or(of_folder.map(str::to_owned))
    };
    documents.map(namespace).collect()
}

/// Returns the namespaces for which a name that cannot exist, such as `my_shop`, may be a typo. It is empty if the name
/// resembles no `known` namespace, or is a placeholder, because any namespace may be meant then. A name that is cut short
/// stands for the known namespaces that begin with it.
#[must_use]
pub fn meant_namespaces<'a>(written: &str, known: impl Iterator<Item = &'a str>) -> BTreeSet<String> {
    if PLACEHOLDER_MARKS.iter().any(|mark| written.contains(mark)) {
        return BTreeSet::new();
    }
    if let Some(beginning) = written.strip_suffix(ELLIPSIS) {
        let is_meant = |name: &&str| !beginning.is_empty() && name.starts_with(beginning) && can_exist(name);
        return known.filter(is_meant).map(str::to_owned).collect();
    }
    let similar = known.filter(|name| can_exist(name) && resembles(written, name));
    let mut meant: BTreeSet<_> = similar.map(str::to_owned).collect();
    // `shop_2` resembles `shop`, but may be meant for `shop-2`, which can have workloads without having any object.
    let with_hyphens = written.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
    if !meant.is_empty() && can_exist(&with_hyphens) {
        meant.insert(with_hyphens);
    }
    meant
}

fn can_exist(namespace: &str) -> bool {
    ServiceName::new(namespace, "any").is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typo_stands_for_similar_namespaces_and_a_placeholder_for_any() {
        let meant = |written| Vec::from_iter(meant_namespaces(written, ["shop", "my-blog", "dns"].into_iter()));
        assert_eq!(meant("my_blog"), ["my-blog"]);
        assert_eq!(meant("shop,"), ["shop"]);
        assert_eq!(meant("shop_2"), ["shop", "shop-2"]);
        for unknown in ["$ns", "${shop}", "__shop__", "my_bank", "shop,dns"] {
            assert!(meant(unknown).is_empty(), "{unknown}");
        }
    }

    #[test]
    fn a_text_with_syntax_errors_names_its_namespaces() {
        let named = |text| Vec::from_iter(namespaces_of_text(text, None).into_iter().map(Option::unwrap_or_default));
        let text =
            "kind: Namespace\nmetadata: {name: blogs}\n---\nkind: Service\nmetadata:\n  namespace: shop\nspec: [";
        assert_eq!(named(text), ["blogs", "shop"]);
        for of_cluster in ["kind: MeshCluster\nspec: [", "kind: Sidecar\nmetadata:\n  namespace: $NS\n", "no object"] {
            assert_eq!(named(of_cluster), [""], "{of_cluster}");
        }
    }
}
