//! Tests of the rotation of plugin CAs in a directory.

use std::time::SystemTime;

use isthmus_ca::{
    Settings,
    plugin::{CERTIFICATE, CHAIN, KEY, ROOT},
    shared::SIGNER,
};

use super::*;
use crate::ca::CaSync;

/// Writes the four files of a self-signed CA.
fn write_self_signed(dir: &std::path::Path) {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let pem = params.self_signed(&key).unwrap().pem();
    for (name, text) in [(CERTIFICATE, &pem), (KEY, &key.serialize_pem()), (ROOT, &pem), (CHAIN, &pem)] {
        std::fs::write(dir.join(name), text).unwrap();
    }
}

#[tokio::test]
async fn a_new_ca_is_announced_then_signs_and_a_broken_one_changes_nothing() {
    let (state, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mesh, cluster) = ("mesh.test".parse().unwrap(), "east".parse().unwrap());
    let ca = Ca::open_or_create(state.path(), &mesh, &cluster, Settings::default()).unwrap();
    let source = Source::Directory(dir.path().to_owned());
    let announce_duration = Duration::from_secs(300);
    let mut rotation = Rotation::new(source.clone(), ca.clone(), announce_duration, None);
    let (status, now) = (rotation.status(), Instant::now());
    let current_status = || status.lock().clone();
    let self_signed_roots = ca.roots();
    rotation.poll().await;
    assert_eq!((ca.roots(), current_status().error), (self_signed_roots.clone(), None), "there is no plugin CA");

    write_self_signed(dir.path());
    std::fs::write(dir.path().join(KEY), "cut").unwrap();
    rotation.poll().await;
    let reason = current_status().error.unwrap();
    assert!(reason.contains("entry ca-key.pem") && reason.contains(&source.location()), "{reason}");
    assert_eq!(ca.roots(), self_signed_roots);

    write_self_signed(dir.path());
    rotation.poll().await;
    assert!(current_status().announced && ca.roots().len() == 2 && ca.roots()[0] == self_signed_roots[0]);
    assert!(rotation.due(now + announce_duration * 2).is_none(), "the other replicas do not know it yet");
    rotation.on_shared(now);
    assert!(rotation.due(now + announce_duration / 2).is_none());
    let signer_file = ca.next_signer(rotation.due(now + announce_duration).unwrap()).unwrap();
    ca.merge_shared(&[(SIGNER.to_owned(), signer_file)].into(), SystemTime::now()).unwrap();
    rotation.on_shared(now + announce_duration);
    assert!(current_status().signing && ca.roots().len() == 2 && ca.roots()[1] == self_signed_roots[0]);
    assert!(rotation.due(now + announce_duration * 2).is_none(), "it signs already");

    for name in [CERTIFICATE, KEY, ROOT, CHAIN] {
        std::fs::remove_file(dir.path().join(name)).unwrap();
    }
    let before = ca.roots();
    rotation.poll().await;
    assert!(current_status().error.unwrap().contains("there is no certificate authority in"));
    assert_eq!(ca.roots(), before);
    // After a restart the same CA signs, and the missing source is reported again.
    let ca = Ca::open_with_plugin(state.path(), &mesh, &cluster, load_saved(&state, &ca), Settings::default()).unwrap();
    let mut rotation = Rotation::new(source, ca.clone(), announce_duration, None);
    rotation.poll().await;
    assert!(rotation.status().lock().error.as_ref().unwrap().contains("there is no certificate authority in"));
    assert_eq!(ca.roots(), before);
}

#[tokio::test]
async fn a_secret_that_cert_manager_renews_with_the_same_key_signs_without_an_announcement() {
    let (state, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mesh, cluster) = ("mesh.test".parse().unwrap(), "east".parse().unwrap());
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let renew = || {
        let mut params = rcgen::CertificateParams::default();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        for (name, text) in [("tls.crt", &pem), ("tls.key", &key.serialize_pem()), ("ca.crt", &pem)] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
    };
    renew();
    let read = || PluginCa::read_dir(dir.path(), &"east.mesh.test".parse().unwrap(), SystemTime::now()).unwrap();
    let ca = Ca::open_with_plugin(state.path(), &mesh, &cluster, read(), Settings::default()).unwrap();
    let source = Source::Directory(dir.path().to_owned());
    let mut rotation = Rotation::new(source, ca.clone(), Duration::from_secs(300), None);
    let status = rotation.status();
    rotation.poll().await;
    assert!(status.lock().signing && !rotation.was_replaced(), "the stored copy is the same CA");

    renew();
    let mut sync = CaSync::new(ca.clone(), None, Some(rotation));
    sync.sync().await;
    assert!(status.lock().signing && ca.signs_with(&read()), "{:?}", status.lock());
    assert_eq!(ca.roots(), [read().certificate().clone()]);

    // Not even root can read a directory as a file.
    std::fs::create_dir(dir.path().join(CHAIN)).unwrap();
    sync.sync().await;
    assert!(status.lock().error.as_ref().unwrap().contains(CHAIN));
    std::fs::remove_dir(dir.path().join(CHAIN)).unwrap();
    sync.sync().await;
    assert_eq!(status.lock().error, None);
}

fn load_saved(state: &tempfile::TempDir, ca: &Ca) -> PluginCa {
    PluginCa::load(state.path(), ca.trust_domain(), SystemTime::now()).unwrap().unwrap()
}
