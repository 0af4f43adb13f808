//! Random and hostile configuration files. Each is accepted, or rejected with the name of the file. None causes a
//! panic.

use isthmus_control::objects::parse;
use proptest::prelude::*;

const VALID: &str = "apiVersion: v1\nkind: Service\nmetadata:\n  name: reviews\n  namespace: bookinfo\nspec:\n  selector:\n    app: reviews\n  ports:\n    - name: http\n      port: 9080\n---\napiVersion: networking.istio.io/v1\nkind: VirtualService\nmetadata:\n  name: r\n  namespace: bookinfo\nspec:\n  hosts: [reviews]\n  http:\n    - timeout: 2s\n      route:\n        - destination: {host: reviews}\n          weight: 100\n";

fn check(text: &str) -> Result<(), TestCaseError> {
    if let Err(errors) = parse("a.yaml", text) {
        prop_assert!(!errors.is_empty());
        for error in errors {
            prop_assert!(error.file == "a.yaml" && !error.reason.is_empty(), "{error}");
            prop_assert!(error.line as usize <= text.lines().count() + 1, "{error}");
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn any_text_is_accepted_or_rejected_with_the_file_name(text in "\\PC{0,200}", yaml in "[ \\-a-z0-9:{}\\[\\]&*!|>'\"#%@\n]{0,150}") {
        check(&text)?;
        check(&yaml)?;
        check(&format!("{VALID}---\n{yaml}"))?;
    }

    #[test]
    fn so_is_a_valid_file_with_a_changed_cut_or_doubled_part(at in any::<proptest::sample::Index>(), to in any::<proptest::sample::Index>(), character: char) {
        let (at, to) = (at.index(VALID.len()), to.index(VALID.len()));
        let (at, to) = (at.min(to), at.max(to));
        check(&format!("{}{character}{}", &VALID[..at], &VALID[at + 1..]))?;
        check(&format!("{}{}", &VALID[..at], &VALID[to..]))?;
        check(&format!("{}{}", &VALID[..to], &VALID[at..]))?;
    }

    #[test]
    fn so_is_a_valid_file_with_any_value_in_any_field(value in "[^\n]{0,30}", line in 0usize..24) {
        let changed: Vec<_> = VALID.lines().enumerate().map(|(number, text)| match text.split_once(": ") {
            Some((key, _)) if number == line => format!("{key}: {value}"),
            _ => text.to_owned(),
        }).collect();
        check(&changed.join("\n"))?;
    }
}

#[test]
fn a_valid_file_is_accepted_and_alias_bombs_and_deep_nesting_are_handled() {
    assert!(parse("a.yaml", VALID).is_ok());
    let mut alias_bomb = String::from("a0: &a0 [x, x]\n");
    for depth in 1..40 {
        let previous = depth - 1;
        alias_bomb.push_str(&format!("a{depth}: &a{depth} [*a{previous}, *a{previous}, *a{previous}, *a{previous}]\n"));
    }
    let nested = format!("spec: {}{}", "[".repeat(100_000), "]".repeat(100_000));
    for text in [alias_bomb, nested, "- ".repeat(50_000), "{a: ".repeat(50_000), "---\n".repeat(100_000)] {
        if let Err(errors) = parse("a.yaml", &text) {
            assert!(errors.iter().all(|error| error.reason.len() < 1_000));
        }
    }
}
