//! What a fuzzer needs of a target.

type Check = dyn Fn(&[u8]) -> bool + Send + Sync;

/// A check for any bytes, and valid inputs to begin with.
pub struct Target {
    /// Inputs that the code under test accepts.
    pub seeds: Vec<Vec<u8>>,
    check: Box<Check>,
}

impl Target {
    pub(crate) fn new(seeds: Vec<Vec<u8>>, check: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        Self { seeds, check: Box::new(check) }
    }

    /// Returns true if the code under test accepts the input. It panics on a finding.
    pub fn run(&self, input: &[u8]) -> bool {
        (self.check)(input)
    }
}
