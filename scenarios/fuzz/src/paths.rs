//! A normalised path has no dot segments and no backslashes, and an application that normalises it again gets the same.

use isthmus_mesh::{
    model::ingress::Normalization,
    request::path::{alternatives, normalize},
};

use crate::target::Target;

const SEEDS: [&str; 4] = ["/a/..%2fadmin?x=/../", "//admin;x/./%2e%2E/b", "/a\\..%5Cb/%61", "/%252e/.%2e"];

pub(crate) fn target() -> Target {
    let modes = [Normalization::Default, Normalization::MergeSlashes, Normalization::DecodeAndMergeSlashes];
    Target::new(SEEDS.map(Vec::from).into(), move |input| modes.map(|mode| check(input, mode)).contains(&true))
}

fn check(input: &[u8], mode: Normalization) -> bool {
    let Some(target) = normalize(input, mode).filter(|_| input.starts_with(b"/")) else { return false };
    let text = String::from_utf8_lossy(&target);
    let path = text.split('?').next().unwrap().to_ascii_lowercase().replace("%2e", ".");
    assert!(path.starts_with('/') && !path.contains('\\'), "{mode:?}: {text}");
    assert!(!path.split('/').any(|segment| segment == "." || segment == ".."), "{mode:?}: {text}");
    assert!(mode == Normalization::Default || !path.contains("//"), "{mode:?}: {text}");
    assert_eq!(normalize(&target, mode).as_ref(), Some(&target), "{mode:?}: {text}");
    assert!(alternatives(&path, mode).iter().all(|other| other.path.starts_with('/')), "{mode:?}: {text}");
    true
}
