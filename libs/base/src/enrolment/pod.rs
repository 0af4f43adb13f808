//! Reads the enrolment data of a pod: the service account token that the kubelet mounts and renews, which is bound to
//! the pod and to the mesh's audience, and the roots that control writes into the namespace.

use std::path::Path;

use super::{EnrolError, Enrolment};
use crate::{config::PodEnrolment, disk};

impl PodEnrolment {
    pub(super) fn read(&self) -> Result<Enrolment, EnrolError> {
        let enrolment = Enrolment {
            trust_domain: self.trust_domain.clone(),
            roots: vec![text(&self.roots)?],
            control: self.control.clone(),
            token: text(&self.service_account_token)?.trim().to_owned(),
        };
        let invalid = |path: &Path, reason: String| Err(EnrolError::BadEnrolment { path: path.to_owned(), reason });
        let roots = enrolment.trust_roots();
        if let Some(refused) = roots.refused().first() {
            return invalid(&self.roots, refused.to_string());
        }
        if roots.roots(&self.trust_domain).is_empty() {
            return invalid(&self.roots, "it contains no root".into());
        }
        if enrolment.token.is_empty() {
            return invalid(&self.service_account_token, "it is empty".into());
        }
        Ok(enrolment)
    }
}

fn text(path: &Path) -> Result<String, EnrolError> {
    let invalid = |reason: String| EnrolError::BadEnrolment { path: path.to_owned(), reason };
    let bytes = disk::read(path)?.ok_or_else(|| invalid("there is no such file; is its volume mounted?".into()))?;
    String::from_utf8(bytes).map_err(|error| invalid(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_each_missing_or_empty_file() {
        let folder = tempfile::tempdir().unwrap();
        let token = folder.path().join("token");
        let roots = folder.path().join("roots.pem");
        let pod = PodEnrolment {
            service_account_token: token.clone(),
            roots: roots.clone(),
            trust_domain: "east.mesh.test".parse().unwrap(),
            control: "control:15012".into(),
        };
        let read = || pod.read().unwrap_err().to_string();
        assert!(read().contains("roots.pem") && read().contains("no such file"), "{}", read());
        std::fs::write(&roots, "nothing").unwrap();
        assert!(read().contains("token"), "{}", read());
        std::fs::write(&token, "\n").unwrap();
        assert!(read().contains("contains no root"), "{}", read());
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let root = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        std::fs::write(&roots, root.pem()).unwrap();
        assert!(read().contains("token") && read().contains("it is empty"), "{}", read());
        std::fs::write(&token, "a.b.c\n").unwrap();
        assert_eq!(pod.read().unwrap().token, "a.b.c");
    }
}
