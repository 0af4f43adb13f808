//! `isthmus inject`: adds sidecars to the workloads in a manifest, with the injection values of a cluster or of a file.
//! The objects go to standard output, for `kubectl apply -f -`. Workloads that are not injected are reported on
//! standard error.

use std::{io::Read, path::Path};

use anyhow::{Context, Error, Result, bail};
use isthmus_access::{injection::injection_values, target::MeshTarget};
use isthmus_args::{ContextArgs, InjectArgs, ManifestFormat};
use isthmus_inject::{
    Values,
    manifest::{self, Document, Outcome, WorkloadResult},
};
use isthmus_install::{cluster::KubernetesCluster, release};
use isthmus_output::{stderr, stdout};
use serde_json::Value;

/// # Errors
/// If a file cannot be read, or a workload cannot be injected. Then no objects are printed, so that none are applied.
pub async fn run(contexts: ContextArgs, command: &InjectArgs) -> Result<()> {
    let values = match &command.values {
        Some(file) => values_from_file(file)?,
        None => values_from_cluster(&MeshTarget::kubernetes(contexts)).await?,
    };
    let (file, text) = read_manifest(&command.file)?;
    let mut documents = manifest::documents(&text).with_context(|| file.clone())?;
    let results = match manifest::inject_all(&mut documents, Some(&command.namespace), &values) {
        Ok(results) => results,
        Err(errors) => {
            errors.iter().for_each(|error| stderr::write_line(format!("{file}: {error}")));
            bail!("{} workloads in {file} cannot be injected, so no objects were printed", errors.len());
        }
    };
    if results.is_empty() {
        stderr::write_line(format!("{file}: no workloads found; the objects are unchanged"));
    }
    results.iter().flat_map(describe_result).for_each(|line| stderr::write_line(format!("{file}: {line}")));
    stdout::write_manifest(&render(&documents, command.output)?);
    Ok(())
}

fn values_from_file(file: &Path) -> Result<Values> {
    let name = file.display();
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {name}"))?;
    parse_values(&text).with_context(|| format!("the values in {name} cannot be used"))
}

/// Reads the values that the injection webhook of a cluster uses.
async fn values_from_cluster(target: &MeshTarget) -> Result<Values> {
    const NO_VALUES: &str = "no injection values; select a cluster with --context, or a file with --values";
    let cluster = KubernetesCluster::connect(target).await.context(NO_VALUES)?;
    let config_map = cluster.objects.find(&release::config_map()).await.context(NO_VALUES)?;
    let config_map = config_map
        .context("the mesh is not installed in this cluster; select a file with injection values with --values")?;
    injection_values(&config_map)
        .map_err(Error::msg)
        .context("the values in ConfigMap isthmus-system/isthmus cannot be used")
}

/// Parses the ConfigMap `isthmus` of a cluster, or a `mesh.yaml` without placeholders for names.
fn parse_values(text: &str) -> Result<Values> {
    let document: Value = serde_saphyr::from_str(text).unwrap_or_default();
    if document.get("kind").and_then(Value::as_str) == Some("ConfigMap") {
        return injection_values(&document).map_err(Error::msg);
    }
    let has_placeholders = "it has placeholders for names; use the whole ConfigMap, which has the names too: kubectl \
                            get configmap isthmus -n isthmus-system -o yaml";
    anyhow::ensure!(!text.contains("${ISTHMUS_"), has_placeholders);
    Ok(Values::from_mesh_yaml(text)?)
}

/// Returns the name of a manifest for messages, and its text.
fn read_manifest(file: &Path) -> Result<(String, String)> {
    if file == Path::new("-") {
        let mut text = String::new();
        std::io::stdin().read_to_string(&mut text).context("cannot read standard input")?;
        return Ok(("standard input".into(), text));
    }
    let name = file.display().to_string();
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {name}"))?;
    Ok((name, text))
}

/// Returns the messages about a workload: why it was skipped, or warnings.
fn describe_result(result: &WorkloadResult) -> Vec<String> {
    let message = |text: &str| format!("line {}: {}: {text}", result.line, result.title);
    match &result.outcome {
        Outcome::Skipped(reason) => vec![message(&format!("not injected: {reason}"))],
        Outcome::Injected(warnings) => warnings.iter().map(|warning| message(warning)).collect(),
    }
}

/// Returns the objects as text. Objects without a change keep their original text.
fn render(documents: &[Document], format: ManifestFormat) -> Result<String> {
    let texts = documents.iter().map(|document| match format {
        ManifestFormat::Json => Ok(serde_json::to_string_pretty(&document.value)? + "\n"),
        ManifestFormat::Yaml if document.text.is_empty() => Ok(serde_saphyr::to_string(&document.value)?),
        ManifestFormat::Yaml => Ok(document.text.clone()),
    });
    let texts = texts.collect::<Result<Vec<String>>>()?;
    let lines = texts.into_iter().map(|text| if text.ends_with('\n') { text } else { text + "\n" });
    Ok(lines.collect::<Vec<_>>().join(if format == ManifestFormat::Yaml { "---\n" } else { "" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALUES: &str = "injection: {mesh: mesh.example, cluster: us-east}\n";
    const SERVICE: &str = "# kept\napiVersion: v1\nkind: Service\nmetadata: {name: a} # too\n";
    const POD: &str = "apiVersion: v1\nkind: Pod\nmetadata:\n  name: a\n  annotations: {note: \"012\"}\nspec:\n  \
                       containers: [{name: a, args: [\"no\", \"1.20\"]}]\n  volumes: [{name: v, secret: {secretName: \
                       s, defaultMode: 0640}}]\n";

    fn injected(text: &str) -> (Vec<Document>, Vec<WorkloadResult>) {
        let mut documents = manifest::documents(text).unwrap();
        let results = manifest::inject_all(&mut documents, None, &Values::from_mesh_yaml(VALUES).unwrap()).unwrap();
        (documents, results)
    }

    #[test]
    fn rendered_manifests_are_read_back_unchanged() {
        let (documents, _) = injected(&format!("{SERVICE}---\n{POD}---\n{SERVICE}"));
        let yaml = render(&documents, ManifestFormat::Yaml).unwrap();
        assert!(yaml.starts_with(&format!("{SERVICE}---\n")) && yaml.ends_with(&format!("---\n{SERVICE}")), "{yaml}");
        let read: Vec<_> = manifest::documents(&yaml).unwrap().into_iter().map(|document| document.value).collect();
        assert!(read.iter().eq(documents.iter().map(|document| &document.value)));
        let spec = &read[1]["spec"];
        assert_eq!(spec["volumes"][0]["secret"]["defaultMode"], 0o640, "as kubectl reads it");
        assert_eq!(spec["containers"][0]["args"], serde_json::json!(["no", "1.20"]));
        let json = render(&documents, ManifestFormat::Json).unwrap();
        let objects = serde_json::Deserializer::from_str(&json).into_iter::<serde_json::Value>();
        assert!(objects.map(Result::unwrap).eq(read));
    }

    #[test]
    fn workload_that_is_not_injected_is_reported_with_line_and_reason() {
        let on_host_network = POD.replace("spec:\n", "spec:\n  hostNetwork: true\n");
        let (documents, results) = injected(&format!("{SERVICE}---\n{on_host_network}"));
        let lines: Vec<_> = results.iter().flat_map(describe_result).collect();
        assert_eq!(lines.len(), 1);
        assert!(lines[0].starts_with("line 6: Pod a: not injected: spec.hostNetwork"), "{lines:?}");
        assert_eq!(documents[1].text, on_host_network, "the text is unchanged");
    }
}
