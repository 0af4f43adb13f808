//! Changes that break no program pass.

use crate::fixture::{A, B, causes, library, schema, workspace};

#[track_caller]
fn passes(old: &str, new: &str) {
    assert_eq!(causes(&library(old), &library(new)), []);
}

#[test]
fn a_type_may_move_and_get_another_name_behind_a_re_export() {
    let old = library("pub struct S {} impl S { pub fn new() -> Self {} } pub fn f(x: S) {}");
    let moved = "pub struct T {} impl T { pub fn new() -> T {} } pub fn f(x: T) {}";
    for facade in ["pub use b::{T as S, f};", "pub use b::*; pub type S = T;"] {
        let new = workspace(&[(A, facade), (B, "mod m; pub use self::m::*;"), ("libs/b/src/m.rs", moved)]);
        assert_eq!(causes(&old, &new.unwrap()), []);
    }
}

#[test]
fn a_type_without_a_path_may_move_beside_a_namesake() {
    let source = "mod m { pub struct S(pub u8); } pub struct S; pub fn f() -> m::S {}";
    assert_eq!(causes(&library(source), &workspace(&[(A, "pub use b::*;"), (B, source)]).unwrap()), []);
}

#[test]
fn a_signature_may_be_spelled_differently() {
    passes("pub fn f<'a, T: Send + Sync>(x: &'a T) {}", "pub fn f<'b, U>(mut y: &'b U) where U: Sync + Send {}");
    passes("use anyhow::{Error, anyhow}; pub fn f(x: Error) {}", "pub fn f(x: anyhow::Error) {}");
    passes("pub fn f(x: std::io::Error) {}", "use std::io::{self}; pub fn f(x: io::Error) {}");
    passes("pub fn f() -> Result<u8, ()> {}", "type R<T, E = ()> = std::result::Result<T, E>; pub fn f() -> R<u8> {}");
    passes("#[derive(Debug)] pub struct S;", "use std::fmt; pub struct S; impl fmt::Debug for S {}");
}

#[test]
fn open_types_may_be_added_and_may_grow() {
    let open = "pub struct S { x: u8 } #[non_exhaustive] pub enum E { A } pub trait T {}";
    passes("", open);
    passes(open, "pub struct S { x: u8, pub y: u8 } #[non_exhaustive] pub enum E { A, B } pub trait T { fn f() {} }");
}

#[test]
fn private_items_and_tests_are_no_interface() {
    passes("mod m { pub struct S; } #[cfg(all(test, unix))] pub mod tests;", "#[cfg(test)] pub struct T;");
    passes("pub struct S; trait T {} impl T for S {}", "pub struct S;");
}

#[test]
fn imports_may_lead_in_a_circle() {
    passes("pub fn f() {}", "pub use m::*; pub mod m { pub use super::*; pub fn f() {} }");
}

#[test]
fn a_schema_may_grow() {
    let old = schema("message M {} enum E { A = 0; } service S {}");
    let new =
        schema("message M { bool x = 1; } message N {} enum E { A = 0; B = 1; } service S { rpc Get(M) returns (N); }");
    assert_eq!(causes(&old, &new), []);
}
