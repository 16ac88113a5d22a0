//! HTTP/2 from clients. One task drives the [`connection`], and each [`stream`] has another. They meet in the [`session`].

mod connection;
mod reset_budget;
mod session;
mod stream;

pub(super) use connection::serve;
