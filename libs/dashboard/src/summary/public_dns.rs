//! A cluster's report on its public zone as a part of its summary. Releases before 0.5.0 neither send nor read it.

use isthmus_mesh::public_dns::{Report, Settings};

use super::part::{Content, InvalidSummary, require};

impl Content for Report {
    /// It holds the most names, each with a host of a hundred random characters.
    const MAX_SIZE: usize = 12 << 10;

    fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidSummary> {
        let report: Self = serde_json::from_slice(bytes)?;
        let checked = report.health.as_ref().map_or(0, |health| health.len());
        require(checked.max(report.shares.len()) <= Settings::MAX_NAMES, "the number of public names")?;
        Ok(report)
    }

    fn shrink(&mut self) {
        // Other clusters then do not name this one for the dropped names, and the status shows that its names differ.
        let Some(names) = self.settings.as_mut().map(|settings| &mut settings.names) else { return };
        for _ in 0..names.len() / 2 {
            names.pop_last();
        }
        self.shares.retain(|name, _| names.contains_key(name));
        self.health.iter_mut().for_each(|health| health.retain(|name, _| names.contains_key(name)));
    }
}
