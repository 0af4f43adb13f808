//! Reads a type from the tree of a document, with the habits of protobuf's JSON, in which Istio's APIs are defined:
//! field names in snake case, and numbers in quotes.

use std::{iter::Enumerate, slice::Iter};

use serde::{
    Deserializer,
    de::{
        DeserializeSeed, Error, MapAccess, SeqAccess, Visitor,
        value::{MapAccessDeserializer, StrDeserializer},
    },
};

use super::{
    fault::Fault,
    node::{self, Node, Value},
    spelling::is_snake_case_of,
};

macro_rules! integers {
    ($($method:ident $visit:ident $type:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
            let wrong = || Fault::wrong_value(self, &format!("a whole number from {} to {}", <$type>::MIN, <$type>::MAX));
            let number = self.text().and_then(node::integer).and_then(|number| number.try_into().ok());
            visitor.$visit(number.ok_or_else(wrong)?)
        }
    )*};
}

macro_rules! forward {
    ($($method:ident($($argument:ty),*) => $to:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value, Fault> {
            self.$to(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for &Node<'_> {
    type Error = Fault;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match &self.value {
            Value::Null => visitor.visit_unit(),
            Value::Scalar { text, is_quoted: true } => visitor.visit_str(text),
            Value::Scalar { text, is_quoted: false } => visit_plain(text, visitor),
            Value::List(_) => self.deserialize_seq(visitor),
            Value::Mapping(_) => self.deserialize_map(visitor),
        }
    }

    integers! {
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32, deserialize_u64 visit_u64 u64,
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32, deserialize_i64 visit_i64 i64,
    }

    forward! {
        deserialize_f32() => deserialize_f64,
        deserialize_char() => deserialize_str,
        deserialize_string() => deserialize_str,
        deserialize_bytes() => deserialize_str,
        deserialize_byte_buf() => deserialize_str,
        deserialize_identifier() => deserialize_str,
        deserialize_unit() => deserialize_any,
        deserialize_unit_struct(&'static str) => deserialize_any,
        deserialize_tuple(usize) => deserialize_seq,
        deserialize_tuple_struct(&'static str, usize) => deserialize_seq,
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor
            .visit_bool(self.text().and_then(node::boolean).ok_or_else(|| Fault::wrong_value(self, "true or false"))?)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_f64(self.text().and_then(node::number).ok_or_else(|| Fault::wrong_value(self, "a number"))?)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_str(self.text().ok_or_else(|| Fault::wrong_shape(self, "a single value"))?)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        visitor.visit_unit()
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        match &self.value {
            Value::List(items) => visitor.visit_seq(Items(items.iter().enumerate())),
            _ => Err(Fault::wrong_shape(self, "a list, with `- ` before each item")),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Fault> {
        self.deserialize_struct("", &[], visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value, Fault> {
        match (&self.value, names) {
            (Value::Mapping(_), _) => visitor.visit_map(Entries::new(self, names)),
            (_, []) => Err(Fault::wrong_shape(self, "a mapping of `name: value`")),
            _ => Err(Fault::wrong_shape(self, &format!("a mapping with fields of: {}", names.join(", ")))),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value, Fault> {
        match &self.value {
            Value::Scalar { text, .. } => visitor.visit_enum(StrDeserializer::new(text)),
            Value::Mapping(entries) if entries.len() == 1 => {
                visitor.visit_enum(MapAccessDeserializer::new(Entries::new(self, names)))
            }
            _ => Err(Fault::custom(format_args!("it takes exactly one of: {}", names.join(", ")))),
        }
    }
}

/// Infers the type of a scalar without quotes, for a field that takes any.
fn visit_plain<'de, V: Visitor<'de>>(text: &str, visitor: V) -> Result<V::Value, Fault> {
    if let Ok(truth) = text.to_ascii_lowercase().parse() {
        return visitor.visit_bool(truth);
    }
    match (text.parse(), text.parse(), node::number(text)) {
        (Ok(number), ..) => visitor.visit_u64(number),
        (_, Ok(number), _) => visitor.visit_i64(number),
        (.., Some(number)) => visitor.visit_f64(number),
        _ => visitor.visit_str(text),
    }
}

/// The fields of a struct, or the variants of an enum.
type Names = &'static [&'static str];

struct Items<'a>(Enumerate<Iter<'a, Node<'a>>>);

impl<'de> SeqAccess<'de> for Items<'_> {
    type Error = Fault;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Fault> {
        let next = self.0.find(|(_, item)| !item.is_rejected.get());
        next.map(|(index, item)| seed.deserialize(item).map_err(|fault| fault.in_item(index, item))).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.0.len())
    }
}

struct Entries<'a> {
    rest: Iter<'a, Node<'a>>,
    current: &'a Node<'a>,
    names: Names,
}

impl<'a> Entries<'a> {
    fn new(mapping: &'a Node<'a>, names: Names) -> Self {
        Self { rest: mapping.children().iter(), current: mapping, names }
    }
}

impl<'de> MapAccess<'de> for Entries<'_> {
    type Error = Fault;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Fault> {
        let Some(entry) = self.rest.find(|entry| !entry.is_rejected.get()) else { return Ok(None) };
        self.current = entry;
        if let Some(line) = entry.repeats {
            return Err(Fault::custom(format_args!("it is set in line {line} already; keep one")).in_field(entry));
        }
        let name = self.names.iter().copied().find(|name| is_snake_case_of(&entry.key, name)).unwrap_or(&entry.key);
        let key = Node::new(entry.line, Value::Scalar { text: name.into(), is_quoted: true });
        seed.deserialize(&key).map(Some).map_err(|fault| fault.in_field(entry))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Fault> {
        seed.deserialize(self.current).map_err(|fault| fault.in_field(self.current))
    }
}
