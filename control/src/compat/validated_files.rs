//! Applies a whole listing of files at once. The sources now parse each file apart, and set it when it is done.

use crate::{
    objects::Diagnostic,
    sources::last_valid::{Listing, ValidatedFiles},
};

#[doc(hidden)]
impl<T: Clone> ValidatedFiles<T> {
    /// Applies a complete listing at once. Returns true if the active content or an error changed.
    pub fn update(&mut self, listing: Listing, parse: impl Fn(&str, &str) -> Result<T, Vec<Diagnostic>>) -> bool {
        self.update_changed(listing, |file, text, _| parse(file, text))
    }

    /// Does the same with a parser that also gets the last valid text of the file, and its content.
    pub fn update_changed(
        &mut self,
        listing: Listing,
        parse: impl Fn(&str, &str, Option<(&str, &T)>) -> Result<T, Vec<Diagnostic>>,
    ) -> bool {
        let gone: Vec<_> = self.names().filter(|file| !listing.contains_key(*file)).cloned().collect();
        gone.iter().for_each(|file| self.remove(file));
        let mut changed = !gone.is_empty();
        for (file, content) in listing {
            changed |= match content {
                Ok(text) => {
                    let last = self.last_valid(&file);
                    let parsed = parse(&file, &text, last.as_ref().map(|(text, content)| (&**text, content)));
                    self.set(&file, text, parsed)
                }
                Err(error) => self.mark_unreadable(&file, error),
            };
        }
        changed
    }
}
