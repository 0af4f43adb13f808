//! State that has to outlive all pods of control. The reconciler asks a [`Store`], and a [`Backend`] reads and writes in a
//! task of its own.

mod backend;
mod copy;
mod store;

pub(crate) use self::{
    backend::{Backend, Durable},
    copy::path_of_copy,
    store::{Request, Response, Store},
};
