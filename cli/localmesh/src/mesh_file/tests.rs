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
    assert_eq!(file.programs[0].command.words[2..], ["serve ${PORT}", "1.50"]);
    assert_eq!(file.plan(7).unwrap().clusters[1].number, 8);
    assert!(file.plan(253).is_err());
    load(&VALID.replace("config: []", "config:")).unwrap();
    assert!(load(&VALID.replace("{PORT: 8000}", "")).unwrap().programs[0].command.environment.is_empty());
}

#[test]
fn a_number_may_have_quotes() {
    let file = load(&VALID.replace("replicas: 3", "replicas: '3'")).unwrap();
    assert_eq!(file.programs[0].copies.len(), 3);
}

#[test]
fn an_ingress_in_every_cluster_does_not_bring_the_demo() {
    assert!(load(VALID).unwrap().plan(1).unwrap().clusters[0].ingress().is_none());
    for cluster in load(&format!("{VALID}ingress: true")).unwrap().plan(1).unwrap().clusters {
        assert!(cluster.ingress().is_some() && !cluster.has_demo() && cluster.client_workload().is_none());
    }
}

#[test]
fn a_public_zone_brings_the_ingresses_and_lists_all_clusters_by_default() {
    let with = |fields: &str| load(&format!("{VALID}ingress:\n  dns: {{zone: Edge.Shop.test., {fields}}}"));
    let file = with("names: {www: www.shop.test}").unwrap();
    assert!(file.plan(1).unwrap().clusters.iter().all(|cluster| cluster.ingress().is_some()));
    let servers = file.public_dns.unwrap().clusters.into_values().map(|name| name.to_string());
    assert!(servers.eq(["ingress.east.shop.test", "ingress.west.shop.test"]));
    for (fields, reason) in [
        ("names: {}", "ingress.dns.names: list 1 to 64"),
        ("names: {www: 'https://www.shop.test'}", "not a name in DNS"),
        ("names: {www: www.shop.test}, clusters: {mars: mars.shop.test}", "mars, which is not in `clusters`"),
        ("names: {www: www.shop.test}, ttl: 2h", "ingress.dns.ttl"),
        ("names: {www: www.shop.test}, ttl: 20", "such as 20s"),
        ("names: [www]", "write a map such as {www: www.example.com}"),
        ("names: {www: a.test, WWW: b.test}", "has www twice"),
        ("names: {'*': a.test}", "an apex or a wildcard"),
        ("name: {www: www.shop.test}", "unknown field `name`"),
    ] {
        let error = with(fields).unwrap_err().to_string();
        let line = VALID.lines().count() + 2;
        assert!(error.contains(reason) && error.contains(&format!("mesh.yaml:{line}:")), "{error}");
    }
}

#[test]
fn a_mistake_in_the_public_zone_is_reported_with_the_line_of_its_entry() {
    let section = "ingress:
  dns:
    names:
      www: www.shop.test
      api: api.shop.test
    clusters:
      east: east.shop.test
      west: west.shop.test
    zone: edge.shop.test
    ttl: 20s
";
    load(&format!("{VALID}{section}")).unwrap();
    for (right, wrong, line, reason) in [
        ("api:", "'*':", 5, "a wildcard"),
        ("api:", "WWW:", 5, "has www twice"),
        ("api:", "api.edge.shop.test:", 5, "only the part before"),
        ("api.shop.test", "https://api.shop.test", 5, "not a name in DNS"),
        ("west:", "mars:", 8, "not in `clusters`"),
        ("west:", "West:", 8, "only a-z"),
        ("west.shop.test", "ns.edge.shop.test", 8, "is in the zone"),
        ("west.shop.test", "www.shop.test", 8, "a public hostname in `names`"),
        ("edge.shop.test", "test", 9, "top-level domain"),
        ("edge.shop.test", "edge..test", 9, "ingress.dns.zone"),
        ("20s", "soon", 10, "such as 20s"),
        ("20s", "2h", 10, "from 1s to 1h"),
    ] {
        let error = load(&format!("{VALID}{}", section.replace(right, wrong))).unwrap_err().to_string();
        let line = VALID.lines().count() + line;
        assert!(error.contains(reason) && error.contains(&format!("mesh.yaml:{line}:")), "{wrong}: {error}");
    }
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
        ("replicas: 3", "image: nginx", 8, "without a container"),
        ("replicas: 3", "restart: never", 8, "none of no, always"),
        ("replicas: 3", "stop_signal: SIGSTOP", 8, "none of SIGTERM"),
        ("replicas: 3", "stop_grace_period: 2h", 8, "up to 1h"),
        ("replicas: 3", "working_dir: missing", 8, "no directory"),
        ("replicas: 3", "env_file: missing", 8, "cannot read"),
        ("replicas: 3", "environment: [KEY=pa$sword]", 8, "write $$sword"),
        ("replicas: 3", "depends_on: [db]", 8, "only shop, load"),
        ("replicas: 3", "depends_on: [shop]", 5, "shop → shop"),
        ("replicas: 3", "depends_on: {load: {condition: service_healthy}}", 8, "has no ports"),
        ("[sh]}", "sh a && sh b}", 11, "no shell runs it"),
        ("[sh]}", "sh 'a}", 11, "closing quote"),
        ("[sh]}", "'sh --colour #fff'}", 11, "quote that character"),
        ("[sh]}", "A=1 sh}", 11, "in `environment`"),
        ("config: []", "services: {}", 12, "under `programs`"),
        ("[8000,", "[80000,", 9, "1 to 65535"),
        ("name: load", "name: shop, ports: [1]", 11, "share one Service"),
        ("config: []", "config: [missing.yaml]", 12, "cannot read"),
    ];
    for (right, wrong, line, reason) in mistakes {
        let error = load(&VALID.replace(right, wrong)).unwrap_err().to_string();
        assert!(error.contains(&format!("mesh.yaml:{line}: ")) && error.contains(reason), "{wrong}: {error}");
    }
}

#[test]
fn the_words_of_the_parser_are_replaced_with_advice() {
    let nested = format!("x-deep: {}{}", "[".repeat(5000), "]".repeat(5000));
    let mistakes = [
        ("clusters:\n", "```yaml\nclusters:\n", 1, "the fence of a Markdown code block"),
        ("  - name: west", "\t- name: west", 3, "indent with spaces"),
        ("name: west", "name: {{ .Values.name }}", 3, "this is a template"),
        ("replicas: 3", "export:", 8, "expected `true` or `false`"),
        ("replicas: 3", "replicas: two", 8, "expected a whole number"),
        ("replicas: 3", "replicas: 3\n    replicas: 4", 9, "one of the two fields named replicas"),
        ("replicas: 3", "<<: 3", 8, "the `*anchor` of some fields"),
        ("replicas: 3", "namespace: *shop", 8, "refers to an anchor, and there is none"),
        ("replicas: 3", "namespace: !!int 1", 8, "without a tag"),
        ("config: []", "---\nconfig: []", 13, "a mesh file is one YAML document"),
        ("config: []", &nested, 12, "nested too deeply"),
    ];
    for (right, wrong, line, reason) in mistakes {
        let error = load(&VALID.replacen(right, wrong, 1)).unwrap_err().to_string();
        assert!(error.contains(&format!("mesh.yaml:{line}: ")) && error.contains(reason), "{reason}: {error}");
    }
}

fn load_programs(programs: &str) -> Result<Vec<Program>> {
    Ok(load(&format!("x-base: &sh {{command: sh}}\nclusters: [{{name: a, x-y: 1}}]\nprograms:\n{programs}"))?.programs)
}

#[test]
fn dependencies_start_first_and_an_awaited_program_is_a_job() {
    let text = "\
- {<<: *sh, name: app, depends_on: {migrate: {condition: service_completed_successfully}}}
- {<<: *sh, name: seed, restart: no, x-note: [1]}
- {<<: *sh, name: migrate, depends_on: [db]}
- {<<: *sh, name: db, restart: no, ports: [1]}
- {<<: *sh, name: built, command: ./made-by-a-job}
";
    let programs = load_programs(text).unwrap();
    let order: Vec<_> = programs.iter().map(|program| (program.name.as_str(), program.is_job)).collect();
    assert_eq!(order, [("db", false), ("migrate", true), ("app", false), ("seed", true), ("built", false)]);
    let error = |from, to| load_programs(&text.replace(from, to)).unwrap_err().to_string();
    assert!(error("ports: [1]", "depends_on: [app]").ends_with("app → migrate → db → app"));
    assert!(error("depends_on: [db]", "restart: always").contains("never completes"));
}

#[test]
fn variables_and_commands_are_read_as_compose_reads_them() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(".env");
    let lines = "# note\r\nexport A = two words # note\nB='$A\n#'\nC=\"$A\\n\\$A\" # note\nD=a#b\nE=\nF=replaced\n";
    std::fs::write(&path, lines).unwrap();
    for environment in ["{F: 1.50, G: '${E:-x}${E-y}$$', UNSET: }", "[F=1.50, 'G=${E:-x}${E-y}$$', UNSET]"] {
        let text = format!(
            "- name: a\n  command: sh -c 'a && $$B $1' \"$A\"\n  environment: {environment}\n  \
             env_file: [{path:?}, {{path: missing, required: false}}]"
        );
        let command = load_programs(&text).unwrap().remove(0).command;
        assert_eq!(command.words, ["sh", "-c", "a && $B $1", "two words"]);
        let values: Vec<_> = command.environment.values().collect();
        assert_eq!(values, ["two words", "$A\n#", "two words\n$A", "a#b", "", "1.50", "x$"]);
    }
    for (lines, reason) in [("\nA='secret".into(), ".env:2: the closing '"), ("A=x${A-}${A-}\n".repeat(60), "16 MiB")] {
        std::fs::write(&path, lines).unwrap();
        let error = load_programs(&format!("- {{<<: *sh, name: a, env_file: {path:?}}}")).unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains("secret"), "{error}");
    }
}

#[test]
fn oversized_input_gets_a_short_message_with_the_limit() {
    let programs = |count| (0..count).map(|n| format!("- {{<<: *sh, name: p{n}}}\n")).collect::<String>();
    assert_eq!(load_programs(&programs(150)).unwrap().len(), 150);
    let long = "a".repeat(100_000);
    let mistakes = [
        (programs(151), ":154: a has more than 150 programs"),
        (format!("- {{name: a, command: [&a {long}{}]}}", ", *a".repeat(700)), "once its aliases are expanded"),
        (format!("- {{<<: *sh, name: a, labels: {{a: {long}}}}}"), "63"),
        (format!("- {{<<: *sh, name: a, restart: {long}}}"), "none of"),
    ];
    for (text, reason) in mistakes {
        let error = load_programs(&text).unwrap_err().to_string();
        assert!(error.contains(reason) && error.len() < 600, "{error}");
    }
}
