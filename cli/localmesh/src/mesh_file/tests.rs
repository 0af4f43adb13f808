//! Tests of reading a mesh file.

use super::*;

const VALID: &str = "\
clusters:
  - {name: east, zones: [a, b]}
  - name: west
programs:
  - name: shop
    command: [sh, -c, 'serve ${PORT}', 1.50]
    clusters: [east]
    replicas: 3
    ports: [8000, '80:8000/http']
    env: {PORT: 8000}
  - {name: load, command: [sh]}
config: []
";

fn load(text: &str) -> Result<MeshFile> {
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("mesh.yaml"), text)?;
    MeshFile::load(&dir.path().join("mesh.yaml"))
}

#[test]
fn copies_are_spread_over_zones_and_commands_stay_as_written() {
    let file = load(&format!("\u{feff}{}", VALID.replace('\n', "\r\n"))).unwrap();
    let zones = |program: &Program| program.copies.iter().filter_map(|spec| spec.zone.clone()).collect::<Vec<_>>();
    assert_eq!(zones(&file.programs[0]), ["a", "b", "a"]);
    assert_eq!(zones(&file.programs[1]), ["a", "west-a"]);
    assert_eq!(file.programs[0].command[2..], ["serve ${PORT}", "1.50"]);
    assert_eq!(file.plan(7).unwrap().clusters[1].number, 8);
    assert!(file.plan(253).is_err());
    assert!(load(&VALID.replace("{PORT: 8000}", "")).unwrap().programs[0].environment.is_empty());
}

#[test]
fn each_mistake_is_reported_with_its_line() {
    let mistakes = [
        ("[a, b]", "['${HOME}']", 2, "not a region or a zone"),
        ("name: west", "name: east", 3, "listed twice"),
        ("name: west", "name: West", 3, "only a-z"),
        ("name: shop", "name: Shop", 5, "only a-z"),
        ("[sh, -c", "[./missing, -c", 6, "no program"),
        ("[sh, -c", "[sh -c", 6, "in PATH"),
        ("[east]", "[north]", 7, "only east, west"),
        ("[east]", "east", 7, "a list such as [a, b] at column"),
        ("{PORT: 8000}", "[PORT=8000]", 10, "`name: value`"),
        ("{PORT: 8000}", "{PORT: null}", 10, "for an empty one"),
        (VALID, "", 1, "`clusters`"),
        ("replicas: 3", "replicas: 0", 8, "1 to 20"),
        ("replicas: 3", "copies: 3", 8, "unknown field"),
        ("[8000,", "[80000,", 9, "1 to 65535"),
        ("name: load", "name: shop, ports: [1]", 11, "share one Service"),
        ("config: []", "config: [missing.yaml]", 12, "cannot read"),
    ];
    for (right, wrong, line, reason) in mistakes {
        let error = load(&VALID.replace(right, wrong)).unwrap_err().to_string();
        assert!(error.contains(&format!("mesh.yaml:{line}: ")) && error.contains(reason), "{wrong}: {error}");
    }
}
