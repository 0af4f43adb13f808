//! Tests of the crate as a whole.

#[test]
fn the_schema_file_matches_the_types() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/schema.json");
    let schema = serde_json::to_value(crate::api::schema()).unwrap();
    if std::env::var("ISTHMUS_GOLDEN").is_ok_and(|value| value == "write") {
        std::fs::write(path, format!("{schema:#}\n")).unwrap();
    }
    let stored: serde_json::Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    assert!(stored == schema, "{path} is outdated: run this test with ISTHMUS_GOLDEN=write");
}
