//! Tests of files as people and editors write them.

use super::*;

fn read(contents: &[&[u8]]) -> Result<ValuesFile, Error> {
    let directory = tempfile::tempdir().unwrap();
    let mut paths = vec![];
    for (index, content) in contents.iter().enumerate() {
        paths.push(directory.path().join(format!("{index}.yaml")));
        std::fs::write(&paths[index], content).unwrap();
    }
    ValuesFile::read(&paths)
}

fn settings_of(earlier: &[&str], contents: &[&[u8]]) -> Vec<String> {
    let earlier: Vec<Setting> = earlier.iter().map(|text| text.parse().unwrap()).collect();
    read(contents).unwrap().over(&earlier).into_iter().map(String::from).collect()
}

#[test]
fn encodings_and_styles_give_the_same_values() {
    let windows = "\u{feff}# Zürich\r\ngateway:\r\n  transit: true\r\n";
    let little_endian: Vec<_> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let big_endian: Vec<_> = windows.encode_utf16().flat_map(u16::to_be_bytes).collect();
    for content in [
        windows.as_bytes(),
        &little_endian,
        &big_endian,
        b"{\n\t\"gateway\": {\"transit\": true}\n}",
        b"---\ngateway: {transit: no}\n---\ngateway: {transit: yes}\n---\n",
        b"global: &shared {transit: true}\ngateway:\n  <<: *shared",
    ] {
        assert_eq!(settings_of(&[], &[content]), ["gateway.transit=true"], "{}", content.escape_ascii());
    }
}

#[test]
fn files_without_values_change_nothing() {
    for content in ["", "\u{feff}", "# log: info\n", "---\n", "null", "{}", "gateway: {podLabels: {}}"] {
        assert_eq!(settings_of(&["log=debug"], &[content.as_bytes()]), ["log=debug"], "{content}");
    }
}

#[test]
fn later_files_merge_into_maps_and_replace_lists() {
    let earlier = ["gateway.podLabels.a=0", "gateway.podLabels.b=0", "log=debug"];
    let first = b"gateway: {podLabels: {b: '1', c: '1'}}\nimage: {pullSecrets: [a]}";
    let second = b"gateway: {podLabels: {c: '2'}}\nimage: {pullSecrets: [b, c]}";
    let expected = [r#"gateway.podLabels={"a":"0","b":"1","c":"2"}"#, "image.pullSecrets=b,c", "log=debug"];
    assert_eq!(settings_of(&earlier, &[first, second]), expected);
}

#[test]
fn null_deletes_defaults_and_earlier_values() {
    let file = read(&[b"gateway: {podLabels: {a: null}, resources: {limits: ~}, priorityClassName: 'null'}"]).unwrap();
    let settings = file.over(&["gateway.podLabels.a=0".parse().unwrap()]);
    let gateway = &values::with_defaults(&settings::to_values(&settings))["gateway"];
    assert_eq!(gateway["podLabels"], json!({}));
    assert_eq!(gateway["resources"], json!({ "requests": { "cpu": "200m", "memory": "128Mi" } }));
    assert_eq!(gateway["priorityClassName"], "null");
}

#[test]
fn a_copy_of_the_defaults_gives_the_defaults() {
    let (_, text) = crate::embedded::files("values.yaml").next().unwrap();
    let given = settings::to_values(&read(&[text.as_bytes()]).unwrap().over(&[]));
    assert_eq!(values::with_defaults(&given), values::with_defaults(&json!({})));
}

#[test]
fn errors_name_the_file_the_value_and_the_remedy() {
    let too_large = vec![b'#'; (1 << 20) + 1];
    let cases: [(&[u8], &str); 13] = [
        (b"gateway: {Replica: 3}", r#"no setting "gateway.Replica"; did you mean gateway.replicas?"#),
        (b"gateway.replicas: 3", "each part of the name as a key of its own"),
        (b"gateway: {replicas: 0}", "gateway.replicas cannot be 0; it must be a whole number of at least 1"),
        (b"image: {tag: 1.10}", "image.tag cannot be 1.1; it must be a string, so put it in quotes"),
        (b"gateway: {addresses: [{port: 1}]}", "gateway.addresses[0] has no host"),
        (b"gateway:\n  service:\n    # nodePort: 1", "gateway.service is empty"),
        (b"log: a\nlog: b", "line 2"),
        (b"gateway:\n\treplicas: 3", "line 2"),
        (b"log=debug", "not a map of values"),
        (b"# Z\xfcrich", "save it as UTF-8"),
        (b"\xff\xfea", "save it as UTF-8"),
        (&[b'['; 5000], "not valid YAML"),
        (&too_large, "larger than 1 MiB"),
    ];
    for (content, expected) in cases {
        let error = read(&[b"log: info", content]).unwrap_err().to_string();
        assert!(error.contains("1.yaml: ") && error.contains(expected), "{expected}: {error}");
    }
    let error = ValuesFile::read(&["missing.yaml".into()]).unwrap_err().to_string();
    assert!(error.starts_with("missing.yaml: cannot read it"), "{error}");
}
