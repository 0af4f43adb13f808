//! Removes secrets: from texts by their form, and from documents also by their place.

use regex::Regex;
use serde_json::{Map, Value};

const REDACTED: &str = "REDACTED";

/// Ends of the names of fields and parameters that hold a secret.
const SECRET_NAME: &str =
    "(?i-u:token|secret|password|passwd|credentials?|authorization|cookie|(?:api|access|private|secret)[-_]?key)";

/// Forms of secrets. The first group stays.
const SECRET_FORMS: [&str; 7] = [
    r"(?s)()-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\z)",
    // Join tokens, enrolment tokens and JWTs are JSON in Base64.
    r"()(?:isthmus1\.)?eyJ[A-Za-z0-9_.=+/-]{16,}",
    // PEM in Base64, as Kubernetes stores it.
    r"()LS0tLS1CRUdJTi[A-Za-z0-9+/=]+",
    r"((?i-u:bearer|basic) )[A-Za-z0-9_.~=+/-]{8,}",
    // The setting of an HTTP proxy, whose password may come without a scheme before it.
    r#"((?i-u:https?_?proxy)[\\"]*[:=] ?[\\"']*)[^ \n"]+(@)"#,
    // The password and the query of a URL.
    r#"(://[^/:@ \n"]*:)[^/@ \n"]+(@)"#,
    r#"([?&][A-Za-z0-9_.%-]+=)[^& \n"']+"#,
];

/// Prefixes of the annotations whose values stay. Others may hold anything, such as a copy of the whole object.
const KEPT_ANNOTATIONS: [&str; 4] = ["isthmus.dev/", "prometheus.", "sidecar.istio.io/", "traffic.sidecar.istio.io/"];

/// The compiled patterns.
pub struct Redactor {
    forms: Vec<Regex>,
    /// Names of fields in which all values are removed.
    secret_field: Regex,
}

impl Redactor {
    pub fn new() -> Result<Self, regex::Error> {
        let quoted = format!(r#"({SECRET_NAME}"?[=:] ?")[^"\n]+"#);
        let bare = format!(r#"({SECRET_NAME}[=:] ?)[^ \n",]+"#);
        let forms = SECRET_FORMS.into_iter().chain([quoted.as_str(), bare.as_str()]).map(Regex::new);
        let fields = format!(
            "(?:{SECRET_NAME}|(?i-u:jwks|jwks_?proxy|headers|initial_?metadata|proxy_?metadata)|^env|^args|^command)$"
        );
        Ok(Self { forms: forms.collect::<Result<_, _>>()?, secret_field: Regex::new(&fields)? })
    }

    pub fn text(&self, text: &str) -> String {
        let replacement = format!("${{1}}{REDACTED}${{2}}");
        self.forms.iter().fold(text.to_owned(), |text, form| form.replace_all(&text, &replacement).into_owned())
    }

    pub fn json(&self, value: &mut Value) {
        match value {
            Value::Object(fields) => self.object(fields),
            Value::Array(items) => items.iter_mut().for_each(|item| self.json(item)),
            Value::String(text) => match embedded_document(text) {
                Some(document) => {
                    *value = document;
                    self.json(value);
                }
                None => *text = self.text(text),
            },
            _ => {}
        }
    }

    fn object(&self, fields: &mut Map<String, Value>) {
        if fields.get("kind").and_then(Value::as_str).is_some_and(|kind| kind.eq_ignore_ascii_case("Secret")) {
            fields.retain(|key, _| ["apiVersion", "kind", "metadata"].contains(&key.as_str()));
        }
        fields.remove("managedFields");
        for (key, value) in fields.get_mut("annotations").and_then(Value::as_object_mut).into_iter().flatten() {
            if !KEPT_ANNOTATIONS.iter().any(|prefix| key.starts_with(prefix)) {
                remove_values(value);
            }
        }
        for (key, value) in fields {
            if self.secret_field.is_match(key) { remove_values(value) } else { self.json(value) }
        }
    }
}

/// Returns the JSON or YAML in a text, such as a file in a ConfigMap.
fn embedded_document(text: &str) -> Option<Value> {
    let may_be_document = text.starts_with('{') || text.contains('\n');
    may_be_document.then(|| serde_saphyr::from_str(text).ok()).flatten().filter(Value::is_object)
}

/// Replaces all texts and numbers, except the names in lists of names and values.
fn remove_values(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.iter_mut().filter(|(key, _)| *key != "name").for_each(|(_, value)| remove_values(value))
        }
        Value::Array(items) => items.iter_mut().for_each(remove_values),
        Value::String(_) | Value::Number(_) => *value = REDACTED.into(),
        Value::Null | Value::Bool(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_in_texts_go_and_the_rest_stays() {
        let redactor = Redactor::new().unwrap();
        for (text, redacted) in [
            ("a -----BEGIN EC PRIVATE KEY-----\nMHc\n-----END EC PRIVATE KEY----- b", "a REDACTED b"),
            ("cut -----BEGIN PRIVATE KEY-----\nMHc", "cut REDACTED"),
            ("join isthmus1.eyJtZXNoIjoibWVzaC5sb2NhbCJ9 now", "join REDACTED now"),
            (r#"{"httpsProxy":"me:word@host:3128"}"#, r#"{"httpsProxy":"REDACTED@host:3128"}"#),
            ("sent Bearer 0123456789abcdef", "sent Bearer REDACTED"),
            ("https://me:word@host:443/a?b=c&d=e 200", "https://me:REDACTED@host:443/a?b=REDACTED&d=REDACTED 200"),
            (
                "m{X_Api_Key=\"a b\",code=\"200\"} password: c",
                "m{X_Api_Key=\"REDACTED\",code=\"200\"} password: REDACTED",
            ),
            ("the token of spiffe://a/ns/b has expired", "the token of spiffe://a/ns/b has expired"),
        ] {
            assert_eq!(redactor.text(text), redacted);
        }
    }

    #[test]
    fn secrets_in_documents_go_by_their_place() {
        let probe = json!({ "httpHeaders": [{ "name": "kept", "value": "hidden" }] });
        let mut document = json!([
            { "kind": "Secret", "metadata": { "name": "kept" }, "stringData": { "a": "hidden" } },
            { "annotations": { "isthmus.dev/status": probe.to_string(), "example.com/a": "hidden" } },
            { "image": "kept", "env": [{ "name": "kept", "value": "hidden" }], "args": ["hidden"] },
            { "data": { "mesh.yaml": "service: kept\ngrpc:\n  initialMetadata: [{name: kept, value: hidden}]\n" } },
        ]);
        Redactor::new().unwrap().json(&mut document);
        assert_eq!(["hidden", "kept"].map(|word| document.to_string().matches(word).count()), [0, 6], "{document}");
    }

    #[test]
    fn inline_keys_of_a_jwt_rule_are_removed() {
        let mut rule = serde_json::json!({ "issuer": "a", "jwks": r#"{"keys": [{"kty": "oct", "k": "c2hhcmVk"}]}"# });
        Redactor::new().unwrap().json(&mut rule);
        assert!(rule["issuer"] == "a" && !rule.to_string().contains("c2hhcmVk"), "{rule}");
    }
}
