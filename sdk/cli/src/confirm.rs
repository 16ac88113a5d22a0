//! Asks the user before a command deletes or breaks something that is in use.

use std::io::{self, IsTerminal, Write, stderr, stdin};

use crate::error::CommandError;

pub(crate) fn has_terminal() -> bool {
    stdin().is_terminal() && stderr().is_terminal()
}

/// Asks a question on the terminal. Returns `None` if there is none.
///
/// # Errors
/// The terminal cannot be written to or read.
pub fn ask(question: &str) -> io::Result<Option<bool>> {
    if !has_terminal() {
        return Ok(None);
    }
    let mut out = stderr().lock();
    write!(out, "{question}")?;
    out.flush()?;
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    Ok(Some(matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")))
}

/// States a fact and asks whether to continue. Without a terminal, `--yes` is required instead.
pub(crate) fn confirm(fact: &str, action: &str, yes: bool) -> Result<(), CommandError> {
    if yes {
        return Ok(());
    }
    match ask(&format!("{fact}; {action}? [y/N] "))? {
        Some(true) => Ok(()),
        Some(false) => Err(CommandError::Declined),
        None => Err(require_yes(fact, action)),
    }
}

pub(crate) fn require_yes(fact: &str, action: &str) -> CommandError {
    CommandError::Usage(format!("{fact}; use --yes to {action}"))
}
