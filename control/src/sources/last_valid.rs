//! Keeps the last valid content of each file.
//!
//! Each file is validated separately. If a file becomes invalid, its last valid content stays active, also after a
//! restart. Deleting a file removes its objects. If the directory cannot be read, nothing changes.

use std::{collections::BTreeMap, sync::Arc};

use isthmus_core::{changed_keys::is_same, compile::finding};

use crate::objects::Diagnostic;

#[derive(Debug)]
struct ValidatedFile<T> {
    /// The text that was read last, valid or not.
    last_read: Option<Arc<str>>,
    /// The last valid text, and its parsed content.
    last_valid: Option<(Arc<str>, T)>,
    diagnostics: Vec<Diagnostic>,
}

/// All files of a source.
#[derive(Debug)]
pub struct ValidatedFiles<T> {
    files: BTreeMap<String, ValidatedFile<T>>,
}

impl<T> Default for ValidatedFiles<T> {
    fn default() -> Self {
        Self { files: BTreeMap::new() }
    }
}

/// A listing of all files: the text of each, or why it cannot be read.
pub type Listing = BTreeMap<String, Result<Arc<str>, Unreadable>>;

/// A file whose text is not known, or only in part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    /// The cause.
    pub reason: String,
    /// The text as far as it is known. It counts as a rejected one.
    pub partial_text: Option<String>,
}

impl<T> ValidatedFiles<T> {
    /// Creates the state from saved texts. Texts that this version cannot parse are dropped.
    #[must_use]
    pub fn from_saved(
        texts: BTreeMap<String, Arc<str>>,
        parse: impl Fn(&str, &str) -> Result<T, Vec<Diagnostic>>,
    ) -> Self {
        let file_state = |(file, text): (String, Arc<str>)| {
            let parsed = parse(&file, &text).ok()?;
            Some((file, ValidatedFile { last_read: None, last_valid: Some((text, parsed)), diagnostics: vec![] }))
        };
        Self { files: texts.into_iter().filter_map(file_state).collect() }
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
            let state = self.entry(&file);
            state.diagnostics =
                parse(&file, &text).err().unwrap_or_else(|| vec![unreadable(&file, "it is not read yet".into())]);
            state.last_read = Some(text.into());
        }
        self
    }

    /// Gives a file without any valid content one from elsewhere. Returns true if it took it.
    pub fn adopt(&mut self, file: &str, text: &str, parse: impl FnOnce() -> Option<T>) -> bool {
        let Some(state) = self.files.get_mut(file).filter(|state| state.last_valid.is_none()) else { return false };
        state.last_valid = parse().map(|parsed| (text.into(), parsed));
        state.last_valid.is_some()
    }

    fn entry(&mut self, file: &str) -> &mut ValidatedFile<T> {
        let new = ValidatedFile { last_read: None, last_valid: None, diagnostics: vec![] };
        self.files.entry(file.to_owned()).or_insert(new)
    }

    /// Applies a complete listing. Returns true if the active content or an error changed.
    pub fn update(&mut self, listing: Listing, parse: impl Fn(&str, &str) -> Result<T, Vec<Diagnostic>>) -> bool {
        self.update_changed(listing, |file, text, _| parse(file, text))
    }

    /// Does the same with a parser that also gets the last valid text of the file, and its content.
    pub fn update_changed(
        &mut self,
        listing: Listing,
        parse: impl Fn(&str, &str, Option<&(Arc<str>, T)>) -> Result<T, Vec<Diagnostic>>,
    ) -> bool {
        let before = self.files.len();
        self.files.retain(|file, _| listing.contains_key(file));
        let mut changed = before != self.files.len();
        for (file, content) in listing {
            let file_state = self.entry(&file);
            changed |= match content {
                Ok(text) => file_state.update(&file, text, &parse),
                Err(error) => file_state.mark_unreadable(&file, error),
            };
        }
        changed
    }

    /// Returns the active content of each file.
    pub fn active(&self) -> impl Iterator<Item = (&str, &T)> {
        self.files.iter().filter_map(|(file, file_state)| Some((file.as_str(), &file_state.last_valid.as_ref()?.1)))
    }

    /// Returns the active text of each file, for the state file.
    #[must_use]
    pub fn active_texts(&self) -> BTreeMap<String, Arc<str>> {
        let text = |(file, file_state): (&String, &ValidatedFile<T>)| {
            Some((file.clone(), file_state.last_valid.as_ref()?.0.clone()))
        };
        self.files.iter().filter_map(text).collect()
    }

    /// Returns the text that was read last of each file.
    pub fn current_texts(&self) -> BTreeMap<String, Arc<str>> {
        self.files.iter().filter_map(|(file, state)| Some((file.clone(), state.last_read.clone()?))).collect()
    }

    /// Returns the text that was read last of each file with errors.
    pub fn rejected(&self) -> impl Iterator<Item = (&str, &Arc<str>)> {
        let invalid = self.files.iter().filter(|(_, state)| !state.diagnostics.is_empty());
        invalid.filter_map(|(file, state)| Some((file.as_str(), state.last_read.as_ref()?)))
    }

    /// Returns the active text of a file whose current one is invalid.
    #[must_use]
    pub fn superseded_text(&self, file: &str) -> Option<&str> {
        Some(&self.files.get(file).filter(|state| !state.diagnostics.is_empty())?.last_valid.as_ref()?.0)
    }

    /// Returns each file with its errors, and whether some content of it is active.
    pub fn statuses(&self) -> impl Iterator<Item = (&str, bool, &[Diagnostic])> {
        self.files.iter().map(|(file, file_state)| {
            (file.as_str(), file_state.last_valid.is_some(), file_state.diagnostics.as_slice())
        })
    }
}

impl<T> ValidatedFile<T> {
    fn update(
        &mut self,
        file: &str,
        text: Arc<str>,
        parse: impl Fn(&str, &str, Option<&(Arc<str>, T)>) -> Result<T, Vec<Diagnostic>>,
    ) -> bool {
        if self.last_read.as_ref().is_some_and(|last| is_same(last, &text))
            && self.diagnostics.iter().all(|error| error.field != UNREADABLE)
        {
            return false;
        }
        match parse(file, &text, self.last_valid.as_ref()) {
            Ok(parsed) => {
                let changed =
                    !self.diagnostics.is_empty() || self.last_valid.as_ref().is_none_or(|(valid, _)| *valid != text);
                self.diagnostics.clear();
                self.last_valid = Some((Arc::clone(&text), parsed));
                self.last_read = Some(text);
                changed
            }
            Err(errors) => {
                self.diagnostics = errors;
                self.last_read = Some(text);
                true
            }
        }
    }

    fn mark_unreadable(&mut self, file: &str, Unreadable { reason, partial_text }: Unreadable) -> bool {
        let errors = vec![unreadable(file, reason)];
        let new_text = partial_text.filter(|text| self.last_read.as_deref() != Some(text.as_str()));
        let changed = self.diagnostics != errors || new_text.is_some();
        self.diagnostics = errors;
        self.last_read = new_text.map(Arc::from).or(self.last_read.take());
        changed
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

    #[test]
    fn an_invalid_edit_leaves_the_last_valid_policy_active() {
        let policy = |share: &str| {
            let spec = format!("spec: {{constraints: {{never: [eu-west]}}, leave: {{healthyShare: {share}}}}}");
            let head = "apiVersion: isthmus.dev/v1alpha1\nkind: FailoverPolicy\nmetadata: {name: p, namespace: n}";
            Listing::from([("p.yaml".into(), Ok(format!("{head}\n{spec}\n").into()))])
        };
        let mut files = ValidatedFiles::default();
        files.update(policy("0.7"), crate::objects::parse);
        let valid = format!("{:?}", files.active().collect::<Vec<_>>());
        assert!(files.update(policy("7"), crate::objects::parse));
        assert_eq!(format!("{:?}", files.active().collect::<Vec<_>>()), valid);
        let (_, is_active, errors) = files.statuses().next().unwrap();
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
        files.active().map(|(file, parsed)| (file, *parsed)).collect()
    }

    #[test]
    fn an_invalid_file_is_rejected_alone_and_its_last_valid_content_stays() {
        let mut files = ValidatedFiles::default();
        assert!(files.update(listing(&[("a", "1"), ("b", "2")]), parse));
        assert!(!files.update(listing(&[("a", "1"), ("b", "2")]), parse));
        assert!(files.update(listing(&[("a", "x"), ("b", "3")]), parse));
        assert_eq!(active(&files), [("a", 1), ("b", 3)]);
        assert_eq!(files.statuses().filter(|(_, _, errors)| !errors.is_empty()).count(), 1);
        assert!(!files.update(listing(&[("a", "x"), ("b", "3")]), parse), "the error is reported once");
        assert!(
            files.update(listing(&[("a", "1"), ("b", "3")]), parse),
            "the valid content is back, and the error is gone"
        );
        assert!(files.statuses().all(|(_, valid, errors)| valid && errors.is_empty()));
    }

    #[test]
    fn last_valid_content_survives_a_restart_and_a_deleted_file_does_not() {
        let mut files = ValidatedFiles::default();
        files.update(listing(&[("a", "1"), ("b", "2")]), parse);
        files.update(listing(&[("a", "x"), ("b", "2")]), parse);
        let mut restarted = ValidatedFiles::from_saved(files.active_texts(), parse);
        restarted.update(listing(&[("a", "x")]), parse);
        assert_eq!(active(&restarted), [("a", 1)]);
        assert_eq!(restarted.statuses().next().unwrap().2.len(), 1);
    }

    #[test]
    fn a_partial_text_never_becomes_valid_by_a_restart() {
        let mut files = ValidatedFiles::default().with_rejected([("a".into(), "1".into())].into(), parse);
        assert_eq!((active(&files), files.rejected().count()), (vec![], 1));
        assert!(files.update(listing(&[("a", "1")]), parse));
        assert_eq!((active(&files), files.rejected().count()), (vec![("a", 1)], 0));
    }

    #[test]
    fn an_unreadable_file_keeps_its_content_and_reports_an_error() {
        let mut files = ValidatedFiles::default();
        files.update(listing(&[("a", "1")]), parse);
        let error = Unreadable { reason: "permission denied".into(), partial_text: None };
        let unreadable: Listing = [("a".to_owned(), Err(error))].into();
        assert!(files.update(unreadable.clone(), parse));
        assert!(!files.update(unreadable, parse));
        assert_eq!(active(&files), [("a", 1)]);
        assert!(files.update(listing(&[("a", "1")]), parse));
        assert!(files.statuses().all(|(_, _, errors)| errors.is_empty()));
    }
}
