//! Decides which file's definition of an object is in force if several have one: the one that was in force before.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use isthmus_config::{
    compile::{Files, finding::Kind},
    resource::duplicates::{Deduplicated, deduplicate, has_same_identity, identity},
};
use isthmus_mesh::changed_keys::changed_positions;

use crate::objects::{Diagnostic, FileStatus, diagnostic_from_error};

/// The most duplicates that are reported for a file. A copy of a whole file may have thousands.
const MAX_ERRORS: usize = 50;

/// The objects in force.
#[derive(Default)]
pub(super) struct UniqueObjects {
    result: Deduplicated,
    /// The files of the last update, and the number of definitions of each object in them.
    counted: Files,
    counts: HashMap<String, usize>,
}

impl UniqueObjects {
    /// Restores the state of an earlier run from its files and its [`Self::winners`].
    pub(super) fn from_saved(files: &Files, winners: &BTreeMap<String, String>) -> Self {
        let result =
            deduplicate(files, |file, object| winners.get(&identity(object)).is_some_and(|winner| winner == file));
        Self { result, ..Self::default() }
    }

    pub(super) fn winners(&self) -> BTreeMap<String, String> {
        self.result.winners.clone()
    }

    /// Returns the files with one definition of each object, and adds the errors to their statuses.
    pub(super) fn update(&mut self, files: &Files, statuses: &mut Vec<FileStatus>) -> Files {
        if !self.has_duplicates(files) {
            self.result = Deduplicated { files: files.clone(), ..Deduplicated::default() };
            return files.clone();
        }
        let before = std::mem::take(&mut self.result.files);
        let places = LazyCell::new(|| {
            let all =
                before.iter().flat_map(|(file, objects)| objects.iter().map(|one| (identity(one), file.as_str())));
            all.collect::<HashMap<_, _>>()
        });
        self.result = deduplicate(files, |file, object| places.get(&identity(object)) == Some(&file));
        let mut by_file: BTreeMap<_, _> =
            statuses.drain(..).map(|(file, is_active, errors)| (file, (is_active, errors))).collect();
        for own in self.result.errors.chunk_by(|one, other| one.file == other.file) {
            for error in own.iter().take(MAX_ERRORS) {
                let (_, errors) = by_file.entry(error.file.clone()).or_insert((true, vec![]));
                errors.push(Diagnostic { kind: Kind::Conflicted, ..diagnostic_from_error(error.clone()) });
            }
        }
        statuses.extend(by_file.into_iter().map(|(file, (is_active, errors))| (file, is_active, errors)));
        self.result.files.clone()
    }

    /// Returns true if any object has several definitions. It looks only at the objects that changed.
    fn has_duplicates(&mut self, files: &Files) -> bool {
        let previous = std::mem::replace(&mut self.counted, files.clone());
        for (file, _) in files.changes_since(&previous, Arc::ptr_eq) {
            let [old, new] = [&previous, files].map(|files| files.get(file).cloned().unwrap_or_default());
            for (_, old, new) in changed_positions(&old, &new) {
                if old.zip(new).is_some_and(|(old, new)| has_same_identity(old, new)) {
                    continue;
                }
                if let Some((name, count @ 2..)) = old.and_then(|old| self.counts.remove_entry(&identity(old))) {
                    self.counts.insert(name, count - 1);
                }
                if let Some(new) = new {
                    *self.counts.entry(identity(new)).or_default() += 1;
                }
            }
        }
        self.counts.len() < files.values().map(|objects| objects.len()).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns files that each define the same Service differently.
    fn files(names: &[&str]) -> Files {
        let text =
            |app| format!("apiVersion: v1\nkind: Service\nmetadata: {{name: s}}\nspec: {{selector: {{app: {app}}}}}");
        names.iter().map(|name| (name.to_string(), crate::objects::parse(name, &text(name)).unwrap().into())).collect()
    }

    #[test]
    fn a_second_file_does_not_replace_a_service_in_force_even_after_a_restart() {
        let counts = |files: Files| files.values().map(|objects| objects.len()).collect::<Vec<_>>();
        let (mut unique, both) = (UniqueObjects::default(), files(&["a", "b"]));
        unique.update(&files(&["b"]), &mut vec![]);
        let mut statuses = vec![];
        assert_eq!(counts(unique.update(&both, &mut statuses)), [0, 1]);
        assert_eq!(statuses.len(), 2);
        assert!(statuses.iter().all(|(.., errors)| errors[0].reason.contains("only b:3 counts")), "{statuses:?}");
        let mut restarted = UniqueObjects::from_saved(&both, &unique.winners());
        assert_eq!(counts(restarted.update(&both, &mut vec![])), [0, 1]);
        assert_eq!(counts(restarted.update(&files(&["a"]), &mut vec![])), [1]);
    }
}
