//! Bugs that are planted to show that each invariant can fail.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Control ignores what the federation holds under its name.
    NothingAdopted,
    /// Control keeps publishing the roots with which it has started.
    RootsNotPublished,
    /// A member's store loses the mark of an ejection.
    EjectionForgotten,
}
