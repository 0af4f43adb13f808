//! Outlines the Rust items that prost and tonic generate from a schema, with their paths and the schema's types.
//!
//! A protocol grows by new fields, values and methods, and the generated types cannot stay as they are when it does. So
//! the outline marks every type `#[non_exhaustive]` and gives every method a body, although the generated code does
//! neither. Additions then pass, while a lost or changed member fails.

use std::{fs, path::Path};

use anyhow::{Result, ensure};
use heck::{ToSnakeCase, ToUpperCamelCase};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, ServiceDescriptorProto};

/// Returns the source of the items of `package`, whose schemas are in `folder`.
pub(crate) fn outline(folder: &Path, package: &str) -> Result<String> {
    let mut source = String::new();
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "proto") {
            continue;
        }
        let file = protox::file::File::open(&path.to_string_lossy(), &path)?;
        let schema = file.file_descriptor_proto();
        if schema.package.as_deref().unwrap_or("_") == package {
            source.extend(schema.message_type.iter().map(message));
            source.extend(schema.enum_type.iter().map(enumeration));
            source.extend(schema.service.iter().map(service));
        }
    }
    ensure!(!source.is_empty(), "no schema in {} has the package {package}", folder.display());
    Ok(source)
}

fn snake_name(name: &str) -> String {
    let name = name.to_snake_case();
    if syn::parse_str::<syn::Ident>(&name).is_ok() { name } else { format!("r#{name}") }
}

fn is_map_entry(schema: &DescriptorProto) -> bool {
    schema.options.as_ref().is_some_and(|options| options.map_entry())
}

fn field_type(owner: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    if let Some(entry) = owner.nested_type.iter().find(|entry| is_map_entry(entry) && entry.name == field.type_name) {
        let types: Vec<String> = entry.field.iter().map(|field| field_type(entry, field)).collect();
        return format!("map {}", types.join(" "));
    }
    let name = field.type_name.clone().unwrap_or_else(|| format!("{:?}", field.r#type()).to_lowercase());
    match field.label() {
        prost_types::field_descriptor_proto::Label::Repeated => format!("repeated {name}"),
        _ if field.proto3_optional() => format!("optional {name}"),
        _ => name,
    }
}

fn message(schema: &DescriptorProto) -> String {
    let name = schema.name().to_upper_camel_case();
    let module = snake_name(schema.name());
    // The descriptor puts an optional field into a oneof of its own, for which prost generates no enum.
    let fields_of = |oneof: Option<i32>| {
        schema.field.iter().filter(move |field| field.oneof_index.filter(|_| !field.proto3_optional()) == oneof)
    };
    let mut fields = String::new();
    for field in fields_of(None) {
        fields += &format!("pub {}: proto!({}),", snake_name(field.name()), field_type(schema, field));
    }
    let mut nested: String = schema.nested_type.iter().filter(|inner| !is_map_entry(inner)).map(message).collect();
    nested.extend(schema.enum_type.iter().map(enumeration));
    for (index, oneof) in (0..).zip(&schema.oneof_decl) {
        let mut variants = String::new();
        for field in fields_of(Some(index)) {
            variants += &format!("{}(proto!({})),", field.name().to_upper_camel_case(), field_type(schema, field));
        }
        if !variants.is_empty() {
            fields += &format!("pub {}: proto!(oneof),", snake_name(oneof.name()));
            nested += &format!("#[non_exhaustive] pub enum {} {{ {variants} }}", oneof.name().to_upper_camel_case());
        }
    }
    if !nested.is_empty() {
        nested = format!("pub mod {module} {{ {nested} }}");
    }
    format!("#[non_exhaustive] pub struct {name} {{ {fields} }} {nested}")
}

fn enumeration(schema: &EnumDescriptorProto) -> String {
    let name = schema.name().to_upper_camel_case();
    let mut variants = String::new();
    for value in &schema.value {
        let variant = value.name().to_upper_camel_case();
        let short = variant.strip_prefix(&name).filter(|rest| rest.starts_with(char::is_uppercase));
        variants += &format!("{} = {},", short.unwrap_or(&variant), value.number());
    }
    format!("#[non_exhaustive] pub enum {name} {{ {variants} }}")
}

fn service(schema: &ServiceDescriptorProto) -> String {
    let name = schema.name().to_upper_camel_case();
    let module = name.to_snake_case();
    let stream = |is_stream| if is_stream { "stream" } else { "" };
    let mut methods = String::new();
    for method in &schema.method {
        let input = format!("{} {}", stream(method.client_streaming()), method.input_type());
        let output = format!("{} {}", stream(method.server_streaming()), method.output_type());
        methods += &format!("fn {}(_: proto!({input})) -> proto!({output}) {{}}", snake_name(method.name()));
    }
    format!(
        "pub mod {module}_client {{ pub struct {name}Client(()); }}
         pub mod {module}_server {{ pub struct {name}Server(()); pub trait {name} {{ {methods} }} }}"
    )
}
