//! What the tests of all crates share: skipping, polling and a Python. It depends on no crate of Kenger.

#![allow(clippy::unwrap_used, reason = "an error here fails the test")]

mod poll;
mod python;
mod skip;
mod with;

pub use poll::Poller;
pub use python::{PythonPackages, TEST_PYTHON, install_python, python, python_or_system, repository, run};
pub use skip::skip;
