//! Finds objects that files define more than once. An API server cannot have any.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    mem::discriminant,
    sync::Arc,
};

use super::{Object, ObjectError};

type Files = BTreeMap<String, Arc<Vec<Arc<Object>>>>;
/// An object with the name of its file.
type Definition<'a> = (&'a String, &'a Arc<Object>);

/// Files in which each object is defined once.
#[derive(Debug, Default)]
pub struct Deduplicated {
    /// The files without the definitions that lost.
    pub files: Files,
    /// An error at each of the definitions that differ. Equal copies are no error.
    pub errors: Vec<ObjectError>,
    /// The file that won for each object with several definitions, by [`identity`].
    pub winners: BTreeMap<String, String>,
}

/// Returns kind, namespace and name, such as `Service bookinfo/ratings`.
#[must_use]
pub fn identity(object: &Object) -> String {
    format!("{} {}/{}", object.body.kind(), object.metadata.namespace, object.metadata.name)
}

/// Returns true if two objects have the same [`identity`].
#[must_use]
pub fn has_same_identity(one: &Object, other: &Object) -> bool {
    let [one, other] =
        [one, other].map(|object| (object.body.kind(), &object.metadata.namespace, &object.metadata.name));
    one == other
}

/// Keeps one definition of each object: the one in the file for which `was_in_force` holds, or else the first. So a new
/// file does not take the traffic of a Service that runs.
pub fn deduplicate(files: &Files, was_in_force: impl Fn(&str, &Object) -> bool) -> Deduplicated {
    let mut by_name = HashMap::<_, Vec<Definition<'_>>>::new();
    for (file, object) in files.iter().flat_map(|(file, objects)| objects.iter().map(move |object| (file, object))) {
        let key = (discriminant(&object.body), object.body.kind(), &object.metadata.namespace, &object.metadata.name);
        by_name.entry(key).or_default().push((file, object));
    }
    let mut result = Deduplicated { files: files.clone(), ..Deduplicated::default() };
    let mut losers = BTreeMap::<_, HashSet<_>>::new();
    for mut all in by_name.into_values().filter(|all| all.len() > 1) {
        let winner = all.remove(all.iter().position(|(file, object)| was_in_force(file, object)).unwrap_or(0));
        for (file, object) in &all {
            losers.entry(*file).or_default().insert(Arc::as_ptr(object));
        }
        all.retain(|(_, other)| (&other.metadata, &other.body) != (&winner.1.metadata, &winner.1.body));
        result.errors.extend(all.first().map(|other| error(winner, *other, winner)));
        result.errors.extend(all.iter().map(|loser| error(*loser, winner, winner)));
        result.winners.insert(identity(winner.1), winner.0.clone());
    }
    for (file, objects) in &mut result.files {
        if let Some(lost) = losers.get(file) {
            Arc::make_mut(objects).retain(|object| !lost.contains(&Arc::as_ptr(object)));
        }
    }
    result.errors.sort_by(|a, b| (&a.file, a.line, &a.reason).cmp(&(&b.file, b.line, &b.reason)));
    result
}

fn error(at: Definition<'_>, other: Definition<'_>, winner: Definition<'_>) -> ObjectError {
    const FIELD: &str = "metadata.name";
    let [here, there, used] = [at, other, winner].map(|(file, object)| format!("{file}:{}", object.line_of(FIELD)));
    let reason =
        format!("{} is defined at {here} and at {there}, and only {used} counts; keep one of them", identity(at.1));
    ObjectError { file: at.0.clone(), line: at.1.line_of(FIELD), field: FIELD.into(), reason }
}
