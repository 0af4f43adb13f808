//! Keeps the last valid content of each file.
//!
//! Each file is validated separately. If a file becomes invalid, its last valid content stays active, also after a
//! restart. Deleting a file removes its objects. If the directory cannot be read, nothing changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_config::compile::finding;
pub use isthmus_config::search::Unreadable;
use isthmus_mesh::{changed_keys::is_same, persistent_map::PersistentMap};

use crate::objects::{Diagnostic, FileStatus};

/// All files of a source. A change costs only its own file, also for those who keep the previous content.
#[derive(Debug)]
pub struct ValidatedFiles<T> {
    /// The text that was read last, valid or not.
    last_read: Texts,
    last_valid: Texts,
    /// The parsed content of these.
    active: PersistentMap<String, T>,
    /// The errors of the files that have any.
    errors: BTreeMap<String, Vec<Diagnostic>>,
    /// The files that cannot be opened, and the folders that cannot be listed.
    unopened: BTreeSet<String>,
}

impl<T> Default for ValidatedFiles<T> {
    fn default() -> Self {
        let (last_read, last_valid, active, errors) = Default::default();
        Self { last_read, last_valid, active, errors, unopened: BTreeSet::new() }
    }
}

type Texts = PersistentMap<String, Arc<str>>;

/// The text of a file, or why it cannot be read.
pub type Content = Result<Arc<str>, Unreadable>;
/// A listing of all files.
pub type Listing = BTreeMap<String, Content>;

impl<T: Clone> ValidatedFiles<T> {
    /// Creates the state from saved texts. Texts that this version cannot parse are dropped.
    #[must_use]
    pub fn from_saved(
        texts: BTreeMap<String, Arc<str>>,
        parse: impl Fn(&str, &str) -> Result<T, Vec<Diagnostic>>,
    ) -> Self {
        let mut files = Self::default();
        for (file, text) in texts {
            if let Ok(parsed) = parse(&file, &text) {
                files.activate(&file, text, parsed);
            }
        }
        files
    }

    /// Adds the saved texts that were rejected. One that parses may be the partial text of an unreadable file, so it
    /// stays rejected until the file is listed.
    #[must_use]
    pub fn with_rejected(
        mut self,
        texts: BTreeMap<String, String>,
        parse: impl Fn(&str, &str) -> Result<T, Vec<Diagnostic>>,
    ) -> Self {
        for (file, text) in texts {
            let errors = parse(&file, &text).err();
            let errors = errors.unwrap_or_else(|| vec![unreadable(&file, "it is not read yet".into())]);
            self.errors.insert(file.clone(), errors);
            self.last_read.insert(file, text.into());
        }
        self
    }

    /// Gives a file without any valid content one from elsewhere. Returns true if it took it.
    pub fn adopt(&mut self, file: &str, text: &str, parse: impl FnOnce() -> Option<T>) -> bool {
        let has_none = self.status(file).is_some_and(|(is_active, _)| !is_active);
        has_none && parse().map(|parsed| self.activate(file, text.into(), parsed)).is_some()
    }

    fn activate(&mut self, file: &str, text: Arc<str>, parsed: T) {
        self.last_valid.insert(file.to_owned(), text);
        self.active.insert(file.to_owned(), parsed);
    }

    /// Returns true if this is the content that was applied last.
    #[must_use]
    pub fn has(&self, file: &str, content: &Content) -> bool {
        let is_last = |text| self.last_read.get(file).is_some_and(|last| is_same(last, text));
        let failure = self.errors.get(file).into_iter().flatten().find(|error| error.field == UNREADABLE);
        match content {
            Ok(text) => failure.is_none() && is_last(text),
            Err(Unreadable { reason, partial_text }) => {
                failure.is_some_and(|error| error.reason == *reason) && partial_text.as_ref().is_none_or(is_last)
            }
        }
    }

    /// Returns the names of all files. A name may come twice.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.active.keys().chain(self.errors.keys())
    }

    /// Returns the last valid text of a file, and its content.
    #[must_use]
    pub fn last_valid(&self, file: &str) -> Option<(Arc<str>, T)> {
        self.last_valid.get(file).cloned().zip(self.active.get(file).cloned())
    }

    /// Applies the text of one file, with the result of parsing it. Returns true if its active content or its errors changed.
    pub fn set(&mut self, file: &str, text: Arc<str>, parsed: Result<T, Vec<Diagnostic>>) -> bool {
        if self.has(file, &Ok(Arc::clone(&text))) {
            return false;
        }
        self.unopened.remove(file);
        self.last_read.insert(file.to_owned(), Arc::clone(&text));
        let last_valid = self.last_valid.get(file).map(AsRef::as_ref);
        match parsed {
            Ok(parsed) => {
                let changed = self.errors.remove(file).is_some() || last_valid != Some(&text);
                self.activate(file, text, parsed);
                changed
            }
            Err(errors) => {
                self.errors.insert(file.to_owned(), errors);
                true
            }
        }
    }

    /// Forgets a file that is gone.
    pub fn remove(&mut self, file: &str) {
        self.last_read.remove(file);
        self.last_valid.remove(file);
        self.active.remove(file);
        self.errors.remove(file);
        self.unopened.remove(file);
    }

    /// Takes note that a file cannot be read. Returns true if that changes anything.
    pub fn mark_unreadable(&mut self, file: &str, Unreadable { reason, partial_text }: Unreadable) -> bool {
        let errors = vec![unreadable(file, reason)];
        match partial_text {
            Some(_) => self.unopened.remove(file),
            None => self.unopened.insert(file.to_owned()),
        };
        let new_text = partial_text.filter(|text| self.last_read.get(file).is_none_or(|last| **last != **text));
        let changed = self.errors.insert(file.to_owned(), errors.clone()) != Some(errors) || new_text.is_some();
        self.last_read.extend(new_text.map(|text| (file.to_owned(), text)));
        changed
    }

    /// Returns the files and folders that cannot be opened, and of which no content is active.
    pub(super) fn unknown(&self) -> impl Iterator<Item = &String> {
        self.unopened.iter().filter(|name| !self.has_content(name))
    }

    /// Returns true if some content of a file is active, or of any file in a folder.
    fn has_content(&self, name: &str) -> bool {
        self.active.contains_key(name) || name.ends_with('/') && self.active.keys().any(|file| file.starts_with(name))
    }

    /// Returns the active content of each file.
    #[must_use]
    pub fn active(&self) -> &PersistentMap<String, T> {
        &self.active
    }

    /// Returns the active text of each file, for the state file.
    #[must_use]
    pub fn active_texts(&self) -> BTreeMap<String, Arc<str>> {
        self.last_valid.iter().map(|(file, text)| (file.clone(), Arc::clone(text))).collect()
    }

    /// Returns the text that was read last of each file.
    #[must_use]
    pub fn current_texts(&self) -> Texts {
        self.last_read.clone()
    }

    /// Returns the text that was read last of each file with errors.
    pub fn rejected(&self) -> impl Iterator<Item = (&str, &Arc<str>)> {
        self.errors.keys().filter_map(|file| Some((file.as_str(), self.last_read.get(file)?)))
    }

    /// Returns the same for one file, or for the files in a folder.
    pub(super) fn rejected_at<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, &'a Arc<str>)> {
        self.rejected().filter(move |(file, _)| *file == name || name.ends_with('/') && file.starts_with(name))
    }

    /// Returns the active text of a file whose current one is invalid.
    #[must_use]
    pub fn superseded_text(&self, file: &str) -> Option<&str> {
        self.last_valid.get(file).filter(|_| self.errors.contains_key(file)).map(AsRef::as_ref)
    }

    /// Returns whether some content of a file is active, and its errors; `None` for an unknown file.
    #[must_use]
    pub fn status(&self, file: &str) -> Option<(bool, &[Diagnostic])> {
        let (is_active, errors) = (self.active.contains_key(file), self.errors.get(file));
        (is_active || errors.is_some()).then(|| (is_active, errors.map_or(&[][..], Vec::as_slice)))
    }

    /// Returns each file that has errors with these, and whether some content of it is active.
    pub fn invalid(&self) -> impl Iterator<Item = (&str, bool, &[Diagnostic])> {
        self.errors.iter().map(|(file, errors)| (file.as_str(), self.has_content(file), errors.as_slice()))
    }

    /// Returns a copy of the same.
    #[must_use]
    pub fn invalid_statuses(&self) -> Vec<FileStatus> {
        self.invalid().map(|(file, is_active, errors)| (file.to_owned(), is_active, errors.to_vec())).collect()
    }
}

/// The field of the error for a file that cannot be read.
const UNREADABLE: &str = "(file)";

fn unreadable(file: &str, reason: String) -> Diagnostic {
    Diagnostic { file: file.to_owned(), line: 0, field: UNREADABLE.into(), kind: finding::Kind::Invalid, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl<T: Clone> ValidatedFiles<T> {
        /// Sets each file of a listing. Returns true if that has changed anything.
        pub(crate) fn set_all(
            &mut self,
            listing: Listing,
            parse: impl Fn(&str, &str) -> Result<T, Vec<Diagnostic>>,
        ) -> bool {
            let mut has_changed = false;
            for (file, content) in listing {
                has_changed |= match content {
                    Ok(text) => self.set(&file, Arc::clone(&text), parse(&file, &text)),
                    Err(error) => self.mark_unreadable(&file, error),
                };
            }
            has_changed
        }
    }

    #[test]
    fn an_invalid_edit_leaves_the_last_valid_policy_active() {
        let policy = |share: &str| {
            let spec = format!("spec: {{constraints: {{never: [eu-west]}}, leave: {{healthyShare: {share}}}}}");
            let head = "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {name: p, namespace: n}";
            Listing::from([("p.yaml".into(), Ok(format!("{head}\n{spec}\n").into()))])
        };
        let mut files = ValidatedFiles::default();
        files.set_all(policy("0.7"), crate::objects::parse);
        let valid = format!("{:?}", files.active());
        assert!(files.set_all(policy("7"), crate::objects::parse));
        assert_eq!(format!("{:?}", files.active()), valid);
        let (_, is_active, errors) = files.invalid().next().unwrap();
        assert!(is_active && errors[0].field == "spec.leave.healthyShare", "{errors:?}");
    }

    fn parse(file: &str, text: &str) -> Result<u32, Vec<Diagnostic>> {
        text.parse().map_err(|error: std::num::ParseIntError| {
            let (kind, reason) = (finding::Kind::Invalid, error.to_string());
            vec![Diagnostic { file: file.into(), line: 1, field: "number".into(), kind, reason }]
        })
    }

    fn listing(files: &[(&str, &str)]) -> Listing {
        files.iter().map(|(file, text)| ((*file).to_owned(), Ok((*text).into()))).collect()
    }

    fn active(files: &ValidatedFiles<u32>) -> Vec<(&str, u32)> {
        files.active().iter().map(|(file, parsed)| (file.as_str(), *parsed)).collect()
    }

    #[test]
    fn an_invalid_file_is_rejected_alone_and_its_last_valid_content_stays() {
        let mut files = ValidatedFiles::default();
        assert!(files.set_all(listing(&[("a", "1"), ("b", "2")]), parse));
        assert!(!files.set_all(listing(&[("a", "1"), ("b", "2")]), parse));
        assert!(files.set_all(listing(&[("a", "x"), ("b", "3")]), parse));
        assert_eq!(active(&files), [("a", 1), ("b", 3)]);
        assert_eq!(files.invalid().count(), 1);
        assert!(!files.set_all(listing(&[("a", "x"), ("b", "3")]), parse), "the error is reported once");
        assert!(
            files.set_all(listing(&[("a", "1"), ("b", "3")]), parse),
            "the valid content is back, and the error is gone"
        );
        assert_eq!((files.invalid().count(), active(&files)), (0, vec![("a", 1), ("b", 3)]));
    }

    #[test]
    fn last_valid_content_survives_a_restart_and_a_deleted_file_does_not() {
        let mut files = ValidatedFiles::default();
        files.set_all(listing(&[("a", "1"), ("b", "2")]), parse);
        files.set_all(listing(&[("a", "x"), ("b", "2")]), parse);
        let mut restarted = ValidatedFiles::from_saved(files.active_texts(), parse);
        restarted.remove("b");
        restarted.set_all(listing(&[("a", "x")]), parse);
        assert_eq!(active(&restarted), [("a", 1)]);
        assert_eq!(restarted.invalid().next().unwrap().2.len(), 1);
    }

    #[test]
    fn a_partial_text_never_becomes_valid_by_a_restart() {
        let mut files = ValidatedFiles::default().with_rejected([("a".into(), "1".into())].into(), parse);
        assert_eq!((active(&files), files.rejected().count()), (vec![], 1));
        assert!(files.set_all(listing(&[("a", "1")]), parse));
        assert_eq!((active(&files), files.rejected().count()), (vec![("a", 1)], 0));
    }

    #[test]
    fn an_unreadable_file_keeps_its_content_and_reports_an_error() {
        let mut files = ValidatedFiles::default();
        files.set_all(listing(&[("a", "1")]), parse);
        let error = Unreadable { reason: "permission denied".into(), partial_text: None };
        let unreadable: Listing = [("a".to_owned(), Err(error))].into();
        assert!(files.set_all(unreadable.clone(), parse));
        assert!(!files.set_all(unreadable, parse));
        assert_eq!(active(&files), [("a", 1)]);
        assert!(files.set_all(listing(&[("a", "1")]), parse));
        assert_eq!(files.invalid().count(), 0);
    }
}
