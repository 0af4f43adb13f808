//! Protobuf by field numbers, so that a field that the proxy does not know, or numbers wrongly, shows as a difference.

use std::collections::BTreeMap;

use prost::encoding::{decode_varint, encode_varint};

pub fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    encode_varint(content.as_ref().len() as u64, &mut bytes);
    [&bytes, content.as_ref()].concat()
}

pub fn number(number: u8, value: u64) -> Vec<u8> {
    let mut bytes = vec![number << 3];
    encode_varint(value, &mut bytes);
    bytes
}

/// The messages inside a `CheckRequest`: attributes, both peers with their addresses, and the request.
const MESSAGES: [&str; 9] = [".1", ".1.1", ".1.1.1", ".1.1.1.1", ".1.2", ".1.2.1", ".1.2.1.1", ".1.4", ".1.4.2"];
const HEADERS: &str = ".1.4.2.3";

/// Returns the fields of a `CheckRequest` by their paths of numbers, and its headers by their names.
pub fn flatten(parent: &str, mut bytes: &[u8]) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    while !bytes.is_empty() {
        let (key, value) = (decode_varint(&mut bytes).unwrap(), decode_varint(&mut bytes).unwrap());
        let path = format!("{parent}.{}", key >> 3);
        if key & 7 == 0 {
            fields.insert(path, value.to_string());
            continue;
        }
        let content = bytes.split_off(..value as usize).unwrap();
        if MESSAGES.contains(&path.as_str()) {
            fields.extend(flatten(&path, content));
        } else if path == HEADERS {
            let mut entry = flatten("entry", content).into_values();
            fields.insert(entry.next().unwrap(), entry.next().unwrap_or_default());
        } else {
            fields.insert(path, content.escape_ascii().to_string());
        }
    }
    fields
}
