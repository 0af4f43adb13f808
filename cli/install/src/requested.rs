//! Pure: the release that a command asks for. As in Helm, files of values override what is installed, and options
//! override the files.

use anyhow::{Context, Result};
use isthmus_args::{InstallArgs, RolloutArgs};
use isthmus_chart::{ValuesFile, settings, values};

use crate::{
    image::Image,
    release::{DEFAULT_REPOSITORY, Installation, Release, VERSION},
};

/// Returns the release of `isthmus install`.
pub fn installation(args: &InstallArgs, file: &ValuesFile) -> Result<Release> {
    let cluster = args.cluster.as_ref().map(|name| name.as_str()).or(file.text("cluster.name"));
    let cluster = cluster.context("the cluster has no name; add --cluster NAME, or cluster.name to the values")?;
    let mesh = args.mesh.as_ref().map(|domain| domain.as_str()).or(file.text("mesh.domain"));
    let mesh = mesh.or_else(|| values::get(values::defaults(), "mesh.domain")?.as_str());
    let mesh = mesh.context("the mesh has no domain; add --mesh DOMAIN")?;
    let image = args.rollout.image.clone().or_else(|| image_of(file, DEFAULT_REPOSITORY));
    Ok(Release::new(cluster, mesh, image, &settings::merge(&file.over(&[]), &args.rollout.set)))
}

/// Returns the release of `isthmus upgrade`. A file that names another cluster or mesh is refused.
pub fn upgrade(installed: &Release, rollout: &RolloutArgs, unset: &[String], file: &ValuesFile) -> Result<Release> {
    let mut release = Release {
        cluster: file.text("cluster.name").unwrap_or(&installed.cluster).into(),
        mesh: file.text("mesh.domain").unwrap_or(&installed.mesh).into(),
        settings: file.over(&installed.settings),
        ..installed.clone()
    };
    let is_same = release.check_replaces(&Installation::Managed(installed.clone()));
    is_same.with_context(|| format!("the values are for cluster {} of mesh {}", release.cluster, release.mesh))?;
    for key in unset {
        release.settings = settings::remove(&release.settings, key)?;
    }
    let image = rollout.image.clone().or_else(|| image_of(file, Image::parse(&installed.image).name()));
    release.upgraded(VERSION, image, &rollout.set)
}

/// Returns the image of a file, unless the file only repeats the present repository. That must not undo a pinned tag.
fn image_of(file: &ValuesFile, present_repository: &str) -> Option<String> {
    let repository = file.text("image.repository").unwrap_or(present_repository);
    let tag = file.text("image.tag");
    let digest = file.text("image.digest");
    let image = Image { repository, tag: tag.unwrap_or(VERSION), digest: digest.unwrap_or_default() };
    (repository != present_repository || tag.is_some() || digest.is_some()).then(|| image.to_string())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::upgrade::UpgradeArgs;

    #[derive(Parser)]
    #[command(no_binary_name = true)]
    enum Command {
        Install(InstallArgs),
        Upgrade(UpgradeArgs),
    }

    fn requested(line: &str, values: &str) -> Result<Release> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, values)?;
        let words = line.split(' ').chain(["-f", file.path().to_str().unwrap()]);
        let settings = ["log=debug".parse()?, "gateway.replicas=3".parse()?];
        let installed = Release::new("east", "mesh.local", Some("reg/a:pinned".into()), &settings);
        match Command::try_parse_from(words)? {
            Command::Install(args) => installation(&args, &ValuesFile::read(&args.rollout.values)?),
            Command::Upgrade(args) => {
                upgrade(&installed, &args.rollout, &args.unset, &ValuesFile::read(&args.rollout.values)?)
            }
        }
    }

    #[test]
    fn a_file_has_names_and_image_and_options_override_it() {
        let values = "{cluster: {name: west}, mesh: {domain: a.example}, image: {repository: reg/b}, log: warn}";
        let expected =
            Release::new("west", "a.example", Some(format!("reg/b:{VERSION}")), &["log=warn".parse().unwrap()]);
        assert_eq!(requested("install", values).unwrap(), expected);
        let line = "install --cluster north --mesh b.example --image c:1 --set log=error";
        let expected = Release::new("north", "b.example", Some("c:1".into()), &["log=error".parse().unwrap()]);
        assert_eq!(requested(line, values).unwrap(), expected);
    }

    #[test]
    fn only_the_name_of_the_cluster_is_required() {
        assert_eq!(requested("install --cluster west", "").unwrap(), Release::new("west", "mesh.local", None, &[]));
        assert!(requested("install", "").unwrap_err().to_string().contains("--cluster NAME"));
    }

    #[test]
    fn an_upgrade_keeps_what_the_file_does_not_change() {
        let values = "{gateway: {replicas: 4, transit: true}, image: {repository: reg/a}}";
        let release = requested("upgrade --unset gateway.transit", values).unwrap();
        assert_eq!(release.image, "reg/a:pinned");
        assert_eq!(Vec::from_iter(release.settings.into_iter().map(String::from)), ["gateway.replicas=4", "log=debug"]);
        assert_eq!(requested("upgrade", "image: {tag: next}").unwrap().image, "reg/a:next");
    }

    #[test]
    fn an_upgrade_refuses_the_file_of_another_cluster() {
        let error = format!("{:#}", requested("upgrade", "cluster: {name: west}").unwrap_err());
        assert!(error.contains("for cluster west") && error.contains("this is cluster east"), "{error}");
    }
}
