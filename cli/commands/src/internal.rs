//! The command line for the program `isthmus`. Other programs must not use it.

pub use crate::{
    command_line::{
        Command, CommandLine,
        help::{COMPONENTS, GROUPS, definition},
        roles::{FederationArgs, RoleCommand},
    },
    dispatch::run,
};
