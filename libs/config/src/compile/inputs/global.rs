//! Finds global services: those whose `svc.cluster.local` name reaches other clusters too. The Service or its Namespace
//! enables it.

use std::collections::{BTreeMap, BTreeSet};

use super::located::Located;
use crate::{
    compile::finding::{Finding, Kind},
    resource::{Body, Object, kubernetes::GLOBAL_ANNOTATION},
};

/// Returns true if the object has the annotation or label.
pub(crate) fn is_global(object: &Object) -> bool {
    let is_set = |map: &BTreeMap<String, String>| map.get(GLOBAL_ANNOTATION).is_some_and(|value| value == "true");
    is_set(&object.metadata.annotations) || is_set(&object.metadata.labels)
}

/// Returns the namespaces whose services are all global.
pub(crate) fn namespaces<'a>(objects: impl Iterator<Item = &'a Located>) -> BTreeSet<String> {
    let namespaces = objects.filter(|located| matches!(located.object.body, Body::Namespace));
    let global = namespaces.filter(|located| is_global(&located.object));
    global.map(|located| located.object.metadata.name.clone()).collect()
}

/// Reports values other than `"true"` and `"false"`, such as `yes`, which have no effect.
pub(crate) fn check_object(located: &Located) -> Vec<Finding> {
    if !matches!(located.object.body, Body::Service(_) | Body::Namespace) {
        return vec![];
    }
    let metadata = &located.object.metadata;
    let maps = [("annotations", &metadata.annotations), ("labels", &metadata.labels)];
    let written = maps.into_iter().filter_map(|(field, map)| Some((field, map.get(GLOBAL_ANNOTATION)?)));
    let wrong = written.filter(|(_, value)| !["true", "false"].contains(&value.as_str()));
    let finding = |(field, value): (&str, &String)| {
        let reason = format!("{value:?} is neither \"true\" nor \"false\", and counts as \"false\"");
        located.finding(Kind::Invalid, format!("metadata.{field}[{GLOBAL_ANNOTATION}]"), reason).advice()
    };
    wrong.map(finding).collect()
}
