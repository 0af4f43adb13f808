//! A planted break of each kind is found.

use isthmus_interfaces::{Cause, breaks};

use crate::fixture::{A, causes, library, schema, workspace};

#[track_caller]
fn finds(cause: Cause, old: &str, new: &str) {
    assert_eq!(causes(&library(old), &library(new)), [cause]);
}

#[test]
fn a_lost_path_fails() {
    finds(Cause::Lost, "pub fn f() {}", "pub(crate) fn f() {}");
    finds(Cause::Lost, "pub fn f() {}", "#[cfg(test)] pub fn f() {}");
    finds(Cause::Lost, "pub mod f {} pub fn f() {}", "pub mod f {}");
    finds(Cause::Lost, "pub mod m { pub struct S; } pub use m::*;", "pub mod m { pub struct S; } use m::*;");
    finds(Cause::Lost, "pub use http::Method;", "");
    finds(Cause::Lost, "#[macro_export] macro_rules! m { () => {} }", "");
}

#[test]
fn a_lost_member_fails() {
    finds(Cause::Lost, "#[derive(Clone)] pub struct S;", "pub struct S;");
    finds(Cause::Lost, "pub struct S; impl From<S> for u8 {}", "pub struct S;");
    finds(Cause::Lost, "pub struct S; mod m { impl super::S { pub fn f() {} } }", "pub struct S;");
    finds(Cause::Lost, "pub enum E { A, B }", "pub enum E { A }");
    finds(Cause::Lost, "pub const fn f() {}", "pub fn f() {}");
}

#[test]
fn a_changed_signature_fails() {
    finds(Cause::Changed, "pub fn f(x: u8) {}", "pub fn f(x: u16) {}");
    finds(Cause::Changed, "pub fn f() {}", "pub async fn f() {}");
    finds(Cause::Changed, "pub fn f<T>(x: T) {}", "pub fn f<T: Send>(x: T) {}");
    finds(Cause::Changed, "pub struct S { pub x: u8 }", "pub struct S { pub x: u16 }");
    finds(Cause::Changed, "pub trait T {}", "pub trait T: Send {}");
}

#[test]
fn another_type_behind_the_same_name_fails() {
    finds(Cause::Changed, "use std::io::Error; pub fn f(x: Error) {}", "use std::fmt::Error; pub fn f(x: Error) {}");
    finds(Cause::Changed, "type N = u8; pub fn f(x: N) {}", "type N = u16; pub fn f(x: N) {}");
    finds(Cause::Changed, "pub struct S(u8); pub use S as T;", "pub struct S(u8); pub struct T(u8);");
}

#[test]
fn a_change_of_a_returned_type_without_a_path_fails() {
    let old = "mod m { pub struct S(pub u8); } pub fn f() -> m::S {}";
    finds(Cause::Changed, old, &old.replace("u8", "u16"));
}

#[test]
fn a_new_member_of_an_exhaustive_type_fails() {
    finds(Cause::Grown, "pub struct S { pub x: u8 }", "pub struct S { pub x: u8, pub y: u8 }");
    finds(Cause::Grown, "pub enum E { A }", "pub enum E { A, B(u8) }");
    finds(Cause::Grown, "#[non_exhaustive] pub enum E { A {} }", "#[non_exhaustive] pub enum E { A { x: u8 } }");
    finds(Cause::Changed, "pub enum E { A }", "pub enum E { A(u8) }");
}

#[test]
fn a_type_that_stops_being_exhaustive_fails() {
    finds(Cause::NoLongerExhaustive, "pub struct S { pub x: u8 }", "pub struct S { pub x: u8, y: u8 }");
    finds(Cause::NoLongerExhaustive, "pub enum E { A }", "#[non_exhaustive] pub enum E { A }");
    finds(Cause::NoLongerExhaustive, "pub enum E { A(u8) }", "pub enum E { #[non_exhaustive] A(u8) }");
}

#[test]
fn a_newly_required_method_fails() {
    finds(Cause::Required, "pub trait T {}", "pub trait T { fn f(); }");
    finds(Cause::Required, "pub trait T { fn f() {} }", "pub trait T { fn f(); }");
}

#[test]
fn a_new_type_that_cannot_grow_fails() {
    finds(Cause::CannotGrow, "", "pub struct S { pub x: u8 }");
    finds(Cause::CannotGrow, "", "pub struct S;");
    finds(Cause::CannotGrow, "", "pub enum E { A }");
}

#[test]
fn a_break_through_a_macro_fails() {
    let old =
        "macro_rules! m { ($name:ident: $($field:ident),*) => { pub struct $name { $(pub $field: u8),* } } } m!(S: x);";
    finds(Cause::Changed, old, &old.replace("u8", "u16"));
    finds(Cause::Grown, old, &old.replace("S: x", "S: x, y"));
}

#[test]
fn an_unknown_macro_is_an_error() {
    let error = workspace(&[(A, "other::define!(S);")]).unwrap_err();
    assert!(format!("{error:#}").contains("define! may define public items"));
}

#[test]
fn a_lost_or_changed_member_of_a_schema_fails() {
    let text = "message M { uint32 x = 1; } service S { rpc Get(M) returns (M); }";
    let old = schema(text);
    assert_eq!(causes(&old, &schema(&text.replace("x =", "y ="))), [Cause::Lost]);
    assert_eq!(causes(&old, &schema(&text.replace("uint32", "optional uint32"))), [Cause::Changed]);
    assert_eq!(causes(&old, &schema(&text.replace("Get(M)", "Get(stream M)"))), [Cause::Changed]);
}

#[test]
fn a_restored_path_must_stay() {
    let found = breaks(&library(""), &["a::S", "a::S::f()"], &library("pub struct S;"));
    assert_eq!(found.len(), 1);
    assert!(found[0].to_string().starts_with("a::S::f(): this path of an earlier release is gone. Keep it."));
}

#[test]
fn a_destructor_or_an_alias_that_takes_something_away_fails() {
    finds(Cause::Changed, "pub struct S { pub x: String }", "pub struct S { pub x: String } impl Drop for S {}");
    let aliased = "#[non_exhaustive] pub enum F { A } pub type E = F;";
    finds(Cause::Changed, "#[non_exhaustive] pub enum E { A }", aliased);
    finds(Cause::Changed, "pub struct S(pub u8);", "mod m { pub struct T(pub u8); } pub type S = m::T;");
}

#[test]
fn an_export_whose_paths_cannot_be_listed_is_refused() {
    let refusal = |source| workspace(&[(A, source)]).err().unwrap().to_string();
    assert!(refusal("pub use std::fmt::*;").contains("name each item"));
    assert!(refusal("pub use std::fmt::Write as _;").contains("by a name"));
}
