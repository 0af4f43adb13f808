//! Lists the files of the chart, so that the crate embeds a new template without a change of its code.

use std::{env, error::Error, fs, io, path::Path};

const CHART: &str = "../../deploy/helm/isthmus";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={CHART}");
    let mut paths = files_below("")?;
    paths.sort();
    let entry = |path| format!(r#"("{path}", include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/{CHART}/{path}"))),"#);
    let entries: String = paths.iter().map(entry).collect();
    fs::write(Path::new(&env::var("OUT_DIR")?).join("files.rs"), format!("&[{entries}]"))?;
    Ok(())
}

/// Returns the paths in the chart. The notes that Helm prints and the temporary files of editors are left out.
fn files_below(directory: &str) -> io::Result<Vec<String>> {
    let mut paths = vec![];
    for entry in fs::read_dir(Path::new(CHART).join(directory))? {
        let entry = entry?;
        let path = format!("{directory}{}", entry.file_name().display());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            paths.extend(files_below(&format!("{path}/"))?);
        } else if kind.is_file() && [".yaml", ".tpl", ".json"].iter().any(|suffix| path.ends_with(suffix)) {
            paths.push(path);
        }
    }
    Ok(paths)
}
