//! Checks the name of the sidecar's image.

use std::str::FromStr;

/// A valid image for the sidecar.
pub(crate) struct Image(pub(crate) String);

/// The end of the name of Istio's sidecar image.
const ISTIO_IMAGE: &str = "/proxyv2";

impl FromStr for Image {
    type Err = &'static str;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = text.split(['@']).next().unwrap_or_default();
        let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
        if !is_image(text) {
            return Err("is not an image; write registry/name:tag");
        }
        if name.ends_with(ISTIO_IMAGE) {
            return Err("is Istio's sidecar, which does not work with this mesh; remove the annotation");
        }
        Ok(Self(text.to_owned()))
    }
}

/// Returns true if a text has the form of an image's name. The image may still not exist.
pub(crate) fn is_image(text: &str) -> bool {
    let is_named = |char: char| char.is_ascii_alphanumeric() || "._-/:@".contains(char);
    text.starts_with(|char: char| char.is_ascii_alphanumeric()) && text.chars().all(is_named)
}
