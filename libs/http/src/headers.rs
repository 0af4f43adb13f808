//! The fields of a message, in their order and with the letter case that the sender used.

/// The field by which a proxy names the client of a request (Envoy). Only the last proxy before a server sets it, so it
/// never passes in trailers, which some servers add to the fields of the head.
pub const CLIENT_CERTIFICATE: &str = "x-forwarded-client-cert";
/// The header that tells an application whether the first client has used `http` or `https`.
pub const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// The fields that a proxy usually adds to a message.
const ADDED_FIELDS: usize = 4;
/// Most fields are shorter than this.
const USUAL_FIELD_BYTES: usize = 48;

/// The place of one field in the text.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    pub(crate) name: u32,
    pub(crate) name_length: u32,
    pub(crate) value: u32,
    pub(crate) value_length: u32,
}

/// The fields of a message. Names are compared without regard to letter case.
///
/// They share one text, so that a message costs two allocations and not two for each field.
#[derive(Clone, Default)]
pub struct Headers {
    text: Vec<u8>,
    fields: Vec<Field>,
}

impl Headers {
    /// Returns headers without fields.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns empty headers with room for so many ordinary fields, and for those that a proxy adds.
    pub(crate) fn with_capacity(fields: usize) -> Self {
        let fields = fields + ADDED_FIELDS;
        Self { text: Vec::with_capacity(fields * USUAL_FIELD_BYTES), fields: Vec::with_capacity(fields) }
    }

    /// Returns the headers whose fields are at these places of the text.
    pub(crate) fn from_text(text: Vec<u8>, fields: Vec<Field>) -> Self {
        Self { text, fields }
    }

    /// Returns the names and values.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.fields.iter().map(|field| (self.name(field), self.value(field)))
    }

    /// Returns the number of fields.
    #[must_use]
    pub fn len(&self) -> usize {
        self.fields.len()
    }

    /// Returns true if there are no fields.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// Returns the value of the first field with this name.
    #[must_use]
    pub fn value_of(&self, name: &str) -> Option<&[u8]> {
        self.fields.iter().find(|field| is_named(self.name(field), name)).map(|field| self.value(field))
    }

    /// Returns the value of the first field with this name, or an empty text if it is missing or no UTF-8.
    #[must_use]
    pub fn text_of(&self, name: &str) -> &str {
        self.value_of(name).and_then(|value| str::from_utf8(value).ok()).unwrap_or_default()
    }

    /// Returns the values of all fields with this name.
    pub fn values_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.iter().filter(move |(own, _)| is_named(own, name)).map(|(_, value)| value)
    }

    /// Returns true if there is a field with this name.
    #[must_use]
    pub fn contains(&self, name: &str) -> bool {
        self.value_of(name).is_some()
    }

    /// Adds a field behind the others. The caller vouches for a valid name and value.
    pub fn append(&mut self, name: &str, value: &[u8]) {
        self.append_bytes(name.as_bytes(), value);
    }

    /// Adds a field behind the others, whose name may have any letter case.
    pub fn append_bytes(&mut self, name: &[u8], value: &[u8]) {
        let start = position(self.text.len());
        self.text.extend_from_slice(name);
        self.text.extend_from_slice(value);
        let (name_length, value_length) = (position(name.len()), position(value.len()));
        self.fields.push(Field { name: start, name_length, value: start + name_length, value_length });
    }

    /// Replaces all fields with this name by one.
    pub fn set(&mut self, name: &str, value: &[u8]) {
        self.remove(name);
        self.append(name, value);
    }

    /// Removes all fields with this name. Returns true if there were some.
    pub fn remove(&mut self, name: &str) -> bool {
        let before = self.fields.len();
        self.retain(|own, _| !is_named(own, name));
        self.fields.len() < before
    }

    /// Removes all fields that some server takes for the one with this name. CGI, WSGI, Rack and PHP write `_` for each
    /// byte of a name that is no letter or digit.
    pub fn remove_spellings(&mut self, name: &str) {
        if self.iter().any(|(own, _)| is_spelling(own, name)) {
            self.retain(|own, _| !is_spelling(own, name));
        }
    }

    /// Keeps the fields for which `keep` returns true.
    pub fn retain(&mut self, mut keep: impl FnMut(&[u8], &[u8]) -> bool) {
        let text = &self.text;
        self.fields.retain(|field| keep(name_in(text, field), value_in(text, field)));
    }

    fn name(&self, field: &Field) -> &[u8] {
        name_in(&self.text, field)
    }

    fn value(&self, field: &Field) -> &[u8] {
        value_in(&self.text, field)
    }
}

impl std::fmt::Debug for Headers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let text = |bytes| String::from_utf8_lossy(bytes);
        formatter.debug_map().entries(self.iter().map(|(name, value)| (text(name), text(value)))).finish()
    }
}

/// Compares the name of a field with one in any letter case.
#[inline]
pub(crate) fn is_named(own: &[u8], name: &str) -> bool {
    own.len() == name.len() && own.eq_ignore_ascii_case(name.as_bytes())
}

/// Compares the name of a field with one in any letter case, and with any other byte for `-`.
#[must_use]
pub fn is_spelling(own: &[u8], name: &str) -> bool {
    let is_same = |(own, byte): (&u8, &u8)| match byte {
        b'-' => !own.is_ascii_alphanumeric(),
        byte => own.eq_ignore_ascii_case(byte),
    };
    own.len() == name.len() && own.iter().zip(name.as_bytes()).all(is_same)
}

fn name_in<'a>(text: &'a [u8], field: &Field) -> &'a [u8] {
    slice(text, field.name, field.name_length)
}

fn value_in<'a>(text: &'a [u8], field: &Field) -> &'a [u8] {
    slice(text, field.value, field.value_length)
}

fn slice(text: &[u8], start: u32, length: u32) -> &[u8] {
    let (start, length) = (start as usize, length as usize);
    text.get(start..start + length).unwrap_or_default()
}

/// Positions fit because heads are limited.
fn position(index: usize) -> u32 {
    u32::try_from(index).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn order_and_letter_case_are_kept_and_names_are_found_in_any_case() {
        let mut headers = Headers::new();
        headers.append("SOAPAction", b"urn:a");
        headers.append("Accept", b"a");
        headers.append("soapaction", b"urn:b");
        assert_eq!(headers.text_of("soapAction"), "urn:a");
        assert_eq!(headers.values_of("SOAPACTION").count(), 2);
        headers.set("accept", b"b");
        let names: Vec<_> = headers.iter().map(|(name, _)| name.to_vec()).collect();
        assert_eq!(names, [b"SOAPAction".to_vec(), b"soapaction".to_vec(), b"accept".to_vec()]);
        headers.append("SOAP_action", b"urn:c");
        headers.append("soap.action", b"urn:d");
        headers.remove_spellings("soap-action");
        assert_eq!(headers.len(), 3, "{headers:?}");
        assert!(headers.remove("SoapAction") && !headers.remove("soapaction") && headers.len() == 1);
    }
}
