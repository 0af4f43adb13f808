//! Pure: the reference of an image, divided as in the chart's section `image`.

use std::fmt;

use serde::Serialize;

/// The parts of a reference. The digest takes precedence over the tag, unless it is empty.
#[derive(Serialize)]
pub struct Image<'a> {
    pub repository: &'a str,
    pub tag: &'a str,
    pub digest: &'a str,
}

impl<'a> Image<'a> {
    /// Divides a reference so that the chart puts the same image together again. A tag before a digest therefore stays
    /// a part of the repository.
    pub fn parse(reference: &'a str) -> Self {
        if let Some((repository, digest)) = reference.split_once('@').filter(|(_, digest)| !digest.is_empty()) {
            return Self { repository, tag: "", digest };
        }
        // A colon before a slash is that of the registry's port.
        let tagged = reference.rsplit_once(':').filter(|(_, tag)| !tag.is_empty() && !tag.contains('/'));
        let (repository, tag) = tagged.unwrap_or((reference, "latest"));
        Self { repository, tag, digest: "" }
    }

    /// Returns the repository without any tag.
    pub fn name(&self) -> &'a str {
        Self::parse(self.repository).repository
    }
}

impl fmt::Display for Image<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.digest {
            "" => write!(formatter, "{}:{}", self.repository, self.tag),
            digest => write!(formatter, "{}@{digest}", self.repository),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_name_the_same_image() {
        for reference in ["reg:5000/a:1", "reg:5000/a@sha256:ab", "reg:5000/a:1@sha256:ab"] {
            assert_eq!(Image::parse(reference).to_string(), reference);
            assert_eq!(Image::parse(reference).name(), "reg:5000/a");
        }
        assert_eq!(Image::parse("reg:5000/a").to_string(), "reg:5000/a:latest");
    }
}
