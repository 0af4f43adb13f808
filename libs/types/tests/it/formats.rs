//! Statements between clusters are JSON that other releases write and read.
//!
//! Each golden file has every variant with every field, so a test fails if a key or a variant was renamed or removed.

use isthmus_types::statement::Content;
use serde_json::Value;

#[test]
fn statements_keep_their_json_format() {
    for golden in serde_json::from_str::<Vec<Value>>(include_str!("../formats/statements.json")).unwrap() {
        let remedy = "give the renamed item its old name there: #[serde(rename = ...)]";
        let read = serde_json::from_value::<Content>(golden.clone());
        let read = read.unwrap_or_else(|error| panic!("{golden} cannot be parsed: {error}; {remedy}"));
        assert_eq!(serde_json::to_value(read).unwrap(), golden, "{remedy}");
    }
}

#[test]
fn extensions_of_statements_keep_their_json_format() {
    for golden in serde_json::from_str::<Vec<Value>>(include_str!("../formats/extensions.json")).unwrap() {
        let mut content = Content::decode(golden["content"].to_string().as_bytes()).unwrap();
        content.extend(golden["extension"].to_string().as_bytes()).unwrap();
        let encoded = content.encode().unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&encoded.content).unwrap(), golden["content"]);
        assert_eq!(serde_json::from_slice::<Value>(&encoded.extension).unwrap(), golden["extension"]);
    }
}
