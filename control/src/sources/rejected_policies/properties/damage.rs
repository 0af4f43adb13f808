//! The mistakes that people make in YAML. A mistake in a name or a label is not among them, because it gives a valid guard
//! for something else.

use proptest::{prelude::*, sample::Index};

/// One mistake, at a place that suits it.
#[derive(Clone, Debug)]
pub(super) struct Damage {
    mistake: Mistake,
    line: Index,
    letter: Index,
}

#[derive(Clone, Copy, Debug)]
enum Mistake {
    MisspeltField,
    MisspeltKeyword,
    ListForValue,
    UnclosedBracket,
    Tab,
    RepeatedField,
    UnknownField,
    WithoutKind,
    InvalidNeighbour,
}

impl Damage {
    pub(super) fn any() -> impl Strategy<Value = Self> {
        use Mistake::*;
        let mistake = prop_oneof![
            4 => prop::sample::select(&[MisspeltField, MisspeltKeyword, ListForValue, UnclosedBracket][..]),
            1 => prop::sample::select(&[Tab, RepeatedField, UnknownField, WithoutKind, InvalidNeighbour][..]),
        ];
        (mistake, any::<Index>(), any::<Index>()).prop_map(|(mistake, line, letter)| Self { mistake, line, letter })
    }

    /// `text` has one field in each line.
    pub(super) fn apply(&self, text: &str) -> String {
        let mut lines: Vec<_> = text.lines().collect();
        let edits: Vec<_> = lines.iter().enumerate().filter_map(|(at, line)| Some((at, self.edit(line)?))).collect();
        let (position, edited) = self.line.get(&edits);
        lines[*position] = edited;
        lines.join("\n")
    }

    fn edit(&self, line: &str) -> Option<String> {
        let (head, value) = line.split_once(':')?;
        let key = head.trim_start_matches([' ', '-']);
        let value = value.trim();
        let is_keyword = value.starts_with(char::is_uppercase) || matches!(key, "apiVersion" | "'@type'");
        Some(match self.mistake {
            Mistake::MisspeltField => line.replacen(key, &self.misspelt(key), 1),
            Mistake::MisspeltKeyword if is_keyword => format!("{head}: {}", self.misspelt(value)),
            Mistake::MisspeltKeyword if value.contains("function") => {
                let word = self.letter.get(&["function", "envoy_on_request", " end"]);
                line.replacen(word, &self.misspelt(word), 1)
            }
            Mistake::ListForValue if !value.is_empty() => format!("{head}: [{value}]"),
            Mistake::UnclosedBracket => format!("{head}: [{value}"),
            Mistake::Tab if line.starts_with(' ') => line.replacen(' ', "\t", 1),
            Mistake::RepeatedField if !value.is_empty() => format!("{line}\n{}: {value}", head.replacen("- ", "  ", 1)),
            Mistake::UnknownField if key == "spec" => format!("{line}\n  colour: blue"),
            Mistake::WithoutKind if head == "kind" => String::new(),
            Mistake::InvalidNeighbour if key == "apiVersion" => format!("kind: [Service\n---\n{line}"),
            _ => return None,
        })
    }

    /// Doubles one letter.
    fn misspelt(&self, word: &str) -> String {
        let letters: Vec<_> = word.char_indices().filter(|(_, letter)| letter.is_ascii_alphabetic()).collect();
        let (position, letter) = *self.letter.get(&letters);
        let mut word = word.to_owned();
        word.insert(position, letter);
        word
    }
}
