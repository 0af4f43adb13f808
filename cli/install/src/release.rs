//! The record of an installation: names, image and settings. It is an annotation of the ConfigMap `isthmus`, from which
//! an upgrade reads it.

use anyhow::{Context, Result, bail};
use isthmus_chart::settings::{Setting, merge};
use isthmus_kubernetes::kubectl::reference::Reference;
use isthmus_mesh::name::SYSTEM_NAMESPACE;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The field manager of `isthmus install`, which is also the label `app.kubernetes.io/managed-by` of its objects.
pub const FIELD_MANAGER: &str = "isthmus-install";
/// The annotation of the ConfigMap that has the [`Release`] as JSON.
pub const RELEASE_ANNOTATION: &str = "isthmus.dev/release";
/// The release of this binary.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The default image repository.
pub(crate) const DEFAULT_REPOSITORY: &str = "localhost/isthmus";

/// An installation by `isthmus install`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The release of the binary that installed it.
    pub version: String,
    /// The name of the cluster.
    pub cluster: String,
    /// The domain of the mesh.
    pub mesh: String,
    /// The image of all components and sidecars.
    pub image: String,
    /// The settings that differ from the defaults.
    pub settings: Vec<Setting>,
}

/// The kind of installation that a cluster has.
#[derive(Debug, PartialEq, Eq)]
pub enum Installation {
    /// The mesh is not installed.
    NotInstalled,
    /// It was installed with Helm.
    Helm,
    /// It was installed by other means, such as `kubectl apply -k`.
    Unmanaged,
    /// It was installed with `isthmus install`.
    Managed(Release),
}

/// Returns the reference of the ConfigMap `isthmus`, which every installation has.
pub fn config_map() -> Reference {
    Reference::namespaced("v1", "ConfigMap", SYSTEM_NAMESPACE, "isthmus")
}

impl Installation {
    /// Determines the kind of installation from the ConfigMap `isthmus`.
    ///
    /// # Errors
    /// If the record of the installation is missing or invalid.
    pub fn from_config_map(config_map: Option<&Value>) -> Result<Self> {
        let Some(config_map) = config_map else { return Ok(Self::NotInstalled) };
        let managed_by = config_map.pointer("/metadata/labels/app.kubernetes.io~1managed-by").and_then(Value::as_str);
        match managed_by {
            Some("Helm") => return Ok(Self::Helm),
            Some(FIELD_MANAGER) => {}
            _ => return Ok(Self::Unmanaged),
        }
        let annotations = config_map.pointer("/metadata/annotations");
        let text = annotations.and_then(|all| all.get(RELEASE_ANNOTATION)).and_then(Value::as_str).unwrap_or_default();
        let invalid = "the annotation isthmus.dev/release of ConfigMap isthmus-system/isthmus, which records the \
                       installation, is missing or invalid; run `isthmus install` again with the same names to restore \
                       it";
        serde_json::from_str(text).map(Self::Managed).context(invalid)
    }
}

impl Release {
    /// Creates the record of a new installation.
    pub fn new(cluster: &str, mesh: &str, image: Option<String>, settings: &[Setting]) -> Self {
        Self {
            version: VERSION.into(),
            cluster: cluster.into(),
            mesh: mesh.into(),
            image: image.unwrap_or_else(|| format!("{DEFAULT_REPOSITORY}:{VERSION}")),
            settings: merge(&[], settings),
        }
    }

    /// Returns true if a switch that is off by default was turned on.
    pub(crate) fn is_on(&self, key: &str) -> bool {
        self.settings.iter().any(|setting| setting.key == key && setting.to_json() == true)
    }

    /// Checks that this release may replace an existing installation.
    ///
    /// # Errors
    /// If that was installed by other means, or has other names.
    pub fn check_replaces(&self, installation: &Installation) -> Result<()> {
        match installation {
            Installation::NotInstalled => Ok(()),
            Installation::Helm => bail!("the mesh was installed with Helm; change it with `helm upgrade isthmus`"),
            Installation::Unmanaged => bail!(
                "the mesh was installed by other means (`kubectl apply -k`, a GitOps controller); change it the same \
                 way"
            ),
            Installation::Managed(old) if (&old.cluster, &old.mesh) != (&self.cluster, &self.mesh) => bail!(
                "this is cluster {} of mesh {}, and names cannot change because they are part of identities; use these \
                 names, or run `isthmus uninstall` first",
                old.cluster,
                old.mesh
            ),
            Installation::Managed(_) => Ok(()),
        }
    }

    /// Returns this installation upgraded to `version`, with its settings and these new ones.
    ///
    /// # Errors
    /// If the image of that version is unknown.
    pub fn upgraded(&self, version: &str, image: Option<String>, settings: &[Setting]) -> Result<Self> {
        let image = match image {
            Some(image) => image,
            None => self.image_for(version)?,
        };
        let settings = merge(&self.settings, settings);
        Ok(Self { version: version.into(), image, settings, ..self.clone() })
    }

    /// Returns the image of another version, if the tag of the current one is its version.
    fn image_for(&self, version: &str) -> Result<String> {
        if self.version == version {
            return Ok(self.image.clone());
        }
        let tagged = self.image.strip_suffix(&self.version).filter(|rest| rest.ends_with(':'));
        let unknown = || {
            format!(
                "the tag of image {} is not its release, so set the image of release {version} with --image",
                self.image
            )
        };
        Ok(format!("{}{version}", tagged.with_context(unknown)?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn set(text: &str) -> Setting {
        text.parse().unwrap()
    }

    fn release_config_map(managed: Option<&str>, release: &str) -> Value {
        json!({ "metadata": { "labels": { "app.kubernetes.io/managed-by": managed }, "annotations": { RELEASE_ANNOTATION: release } } })
    }

    #[test]
    fn config_map_identifies_the_installer() {
        let release = Release::new("east", "mesh.local", None, &[set("log=debug")]);
        let text = serde_json::to_string(&release).unwrap();
        assert_eq!(Installation::from_config_map(None).unwrap(), Installation::NotInstalled);
        assert_eq!(
            Installation::from_config_map(Some(&release_config_map(Some("Helm"), ""))).unwrap(),
            Installation::Helm
        );
        assert_eq!(
            Installation::from_config_map(Some(&release_config_map(None, ""))).unwrap(),
            Installation::Unmanaged
        );
        assert_eq!(
            Installation::from_config_map(Some(&release_config_map(Some(FIELD_MANAGER), &text))).unwrap(),
            Installation::Managed(release)
        );
        let invalid = release_config_map(Some(FIELD_MANAGER), "{");
        let error = Installation::from_config_map(Some(&invalid)).unwrap_err().to_string();
        assert!(error.contains("isthmus.dev/release") && error.contains("isthmus install"), "{error}");
    }

    #[test]
    fn installations_of_others_are_not_replaced() {
        let release = Release::new("east", "mesh.local", None, &[]);
        let error = |installed: Installation| release.check_replaces(&installed).unwrap_err().to_string();
        assert!(release.check_replaces(&Installation::NotInstalled).is_ok());
        assert!(release.check_replaces(&Installation::Managed(release.clone())).is_ok());
        assert!(error(Installation::Helm).contains("helm upgrade"));
        assert!(error(Installation::Unmanaged).contains("kubectl apply -k"));
        let west = Installation::Managed(Release::new("west", "mesh.local", None, &[]));
        assert!(error(west).contains("this is cluster west of mesh mesh.local"));
    }

    #[test]
    fn upgrade_keeps_settings_and_uses_the_image_of_its_version() {
        let mut old =
            Release::new("east", "mesh.local", Some("reg.example:5000/isthmus:0.0.9".into()), &[set("log=debug")]);
        old.version = "0.0.9".into();
        let new = old.upgraded("0.1.0", None, &[set("gateway.replicas=3")]).unwrap();
        assert_eq!(new.image, "reg.example:5000/isthmus:0.1.0");
        assert_eq!(new.settings, [set("gateway.replicas=3"), set("log=debug")]);
        assert_eq!(old.upgraded("0.0.9", None, &[]).unwrap(), old);
        old.image = "reg.example/isthmus@sha256:ab".into();
        assert!(old.upgraded("0.1.0", None, &[]).unwrap_err().to_string().contains("--image"));
        assert_eq!(old.upgraded("0.1.0", Some("a:1".into()), &[]).unwrap().image, "a:1");
    }
}
