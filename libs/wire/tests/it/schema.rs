//! The wire format never changes. Messages, fields and enums may be renamed, but not field numbers, types and the paths of
//! calls, because processes of two releases communicate during an upgrade.
//!
//! `schema.txt` has the fields of each message and the path of each rpc. To write it again:
//! `ISTHMUS_GOLDEN=write cargo test -p isthmus-wire --test it schema::`.

use std::{collections::BTreeMap, fmt::Write as _, path::Path};

use protox::prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};

const FILES: [&str; 6] = [
    "libs/wire/proto/identity.proto",
    "libs/wire/proto/tunnel.proto",
    "libs/wire/proto/federation.proto",
    "libs/wire/proto/feed.proto",
    "libs/wire/proto/replicas.proto",
    "cli/demo/proto/echo.proto",
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// Returns the blocks of the golden file, each with its current name in the .proto files.
fn blocks() -> Vec<(String, String)> {
    let folders = ["libs/wire/proto", "cli/demo/proto"].map(|folder| root().join(folder));
    let files = FILES.map(|file| root().join(file));
    let pool = DescriptorPool::from_file_descriptor_set(protox::compile(files, folders).unwrap()).unwrap();
    let mut blocks = vec![];
    for method in pool.services().flat_map(|service| service.methods().collect::<Vec<_>>()) {
        let [request, response] = [method.is_client_streaming(), method.is_server_streaming()]
            .map(|streams| if streams { "stream " } else { "" });
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let input = shape(&method.input(), 0);
        let output = shape(&method.output(), 0);
        blocks.push((format!("rpc {path} {request}{input} returns {response}{output}"), format!("rpc {path}")));
    }
    for message in pool.all_messages().filter(|message| !message.is_map_entry()) {
        let package = message.parent_file().package_name().to_owned();
        blocks.push((format!("message of {package} {}", shape(&message, 0)), message.full_name().to_owned()));
    }
    blocks.sort();
    blocks
}

/// Describes the encoding of a message: numbers and types of its fields, with nested messages written out.
fn shape(message: &MessageDescriptor, depth: usize) -> String {
    let mut fields: Vec<_> = message.fields().collect();
    fields.sort_by_key(FieldDescriptor::number);
    let mut text = "{\n".to_owned();
    for field in fields {
        let oneof = field.containing_oneof().map(|oneof| {
            let index = message.oneofs().position(|other| other == oneof).unwrap();
            format!(" oneof {index}")
        });
        let label = if field.is_list() { "repeated " } else { "" };
        let indent = "  ".repeat(depth + 1);
        let oneof = oneof.unwrap_or_default();
        let _ = writeln!(text, "{indent}{} {label}{}{oneof}", field.number(), kind(&field, depth + 1));
    }
    text + &"  ".repeat(depth) + "}"
}

fn kind(field: &FieldDescriptor, depth: usize) -> String {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => {
            format!("map {}", shape(&entry, depth))
        }
        Kind::Message(message) => shape(&message, depth),
        Kind::Enum(choices) => {
            let numbers: Vec<_> = choices.values().map(|value| value.number().to_string()).collect();
            format!("enum {}", numbers.join(" "))
        }
        scalar => format!("{scalar:?}").to_lowercase(),
    }
}

#[test]
fn field_numbers_types_and_rpc_paths_do_not_change() {
    let golden = root().join("libs/wire/tests/schema.txt");
    let blocks = blocks();
    if std::env::var_os("ISTHMUS_GOLDEN").is_some() {
        let text: Vec<_> = blocks.iter().map(|(block, _)| format!("{block}\n")).collect();
        std::fs::write(&golden, text.join("\n")).unwrap();
        return;
    }
    let text = std::fs::read_to_string(&golden).unwrap();
    let mut known = BTreeMap::<_, i32>::new();
    text.trim_end().split("\n\n").for_each(|block| *known.entry(block.trim_end()).or_default() += 1);
    let mut new = vec![];
    for (block, name) in &blocks {
        match known.get_mut(block.as_str()) {
            Some(count) if *count > 0 => *count -= 1,
            _ => new.push(format!("{name} is now {block}")),
        }
    }
    let missing: Vec<_> = known.into_iter().filter(|(_, count)| *count > 0).map(|(block, _)| block).collect();
    assert!(
        new.is_empty() && missing.is_empty(),
        "other releases use this format:\n{}\n\nThis build has instead:\n{}\n\nGive the fields their old numbers and types. To \
         accept a new field or message, run: ISTHMUS_GOLDEN=write cargo test -p \
         isthmus-wire --test it schema::",
        missing.join("\n"),
        new.join("\n")
    );
}
