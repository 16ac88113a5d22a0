//! Formats answers. Standard output contains only the answer; remarks and errors go to standard error.
//! `plain` escapes control characters in all text except JSON.

pub(crate) mod audit;
pub(crate) mod config_value;
mod plain;
mod secrets;
mod table;

use std::borrow::Borrow;
use std::io::{IsTerminal, Write, stderr, stdout};
use std::path::PathBuf;
use std::sync::OnceLock;

use clap::ValueEnum;
use serde::Serialize;

pub(crate) use kenger_types::text::{age, bytes, since};
pub use plain::plain;
pub(crate) use plain::plain_line;
pub(crate) use secrets::{HIDDEN, Secrets};
pub use table::Table;

use crate::error::CommandError;

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    // Without doc comments, because with them clap doubles the length of all help texts. The help of
    // `--output` describes the values.
    #[default]
    Table,
    Wide,
    Json,
}

/// The value of `--output`. Only `config watch` accepts a file.
#[derive(Debug, Clone)]
pub(crate) enum Destination {
    Format(Format),
    File(PathBuf),
}

impl Destination {
    /// A mistyped format must not create a file with passwords, so a file needs a dot or a slash.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.contains(['.', '/']) {
            return Ok(Self::File(text.into()));
        }
        let error = |_| format!("the formats are table, wide and json; for a file, write ./{text}");
        Format::from_str(text, true).map(Self::Format).map_err(error)
    }

    pub(crate) fn format(&self) -> Format {
        match self {
            Self::Format(format) => *format,
            Self::File(_) => Format::default(),
        }
    }
}

/// Writes the output of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Output {
    format: Format,
    quiet: bool,
    secrets: Secrets,
}

impl Output {
    pub(crate) const fn new(format: Format, quiet: bool) -> Self {
        Self { format, quiet, secrets: Secrets::Unsaid }
    }

    pub(crate) fn is_json(self) -> bool {
        self.format == Format::Json
    }

    pub(crate) fn is_wide(self) -> bool {
        self.format == Format::Wide
    }

    /// Returns true if a progress bar would be seen.
    pub(crate) fn wants_progress(self) -> bool {
        !self.quiet && stderr().is_terminal()
    }

    /// Writes an answer: `data` as JSON, or `text`.
    pub(crate) fn answer(
        self,
        data: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), CommandError> {
        if self.is_json() { self.json(data) } else { write(&plain(&text())) }
    }

    /// As [`Self::answer`], but remarks `if_empty` instead of writing a table without rows.
    pub(crate) fn list(
        self,
        items: &[impl Serialize],
        if_empty: &str,
        text: impl FnOnce() -> String,
    ) -> Result<(), CommandError> {
        if items.is_empty() && !self.is_json() {
            self.remark(if_empty);
            return Ok(());
        }
        self.answer(&items, text)
    }

    /// Writes the result of a change: `data` as JSON, or a sentence. `--quiet` suppresses the sentence.
    pub(crate) fn done(
        self,
        data: &impl Serialize,
        sentence: impl FnOnce() -> String,
    ) -> Result<(), CommandError> {
        match (self.is_json(), self.quiet) {
            (true, _) => self.json(data),
            (false, true) => Ok(()),
            (false, false) => write(&(plain(&sentence()) + "\n")),
        }
    }

    /// Writes a value with a line break at the end. Only a terminal gets escaped text, so that a file has the value as
    /// it is.
    pub(crate) fn value(self, data: &impl Serialize, mut text: String) -> Result<(), CommandError> {
        if self.is_json() {
            return self.json(data);
        }
        if !text.ends_with('\n') {
            text.push('\n');
        }
        write(&if stdout().is_terminal() { plain(&text) } else { text })
    }

    /// Writes one line of a stream.
    pub(crate) fn line(
        self,
        data: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), CommandError> {
        let mut line = if self.is_json() {
            serde_json::to_string(data).map_err(|error| CommandError::Other(error.to_string()))?
        } else {
            plain(&text())
        };
        line.push('\n');
        write(&line)
    }

    /// Writes a text that replaces the one before on a terminal, or one line of JSON.
    pub(crate) fn screen(
        self,
        data: &impl Serialize,
        text: impl FnOnce() -> String,
    ) -> Result<(), CommandError> {
        if self.is_json() {
            return self.line(data, text);
        }
        // Moves to the top left corner and clears the rest.
        let redraw = if stdout().is_terminal() { "\x1b[H\x1b[J" } else { "" };
        write(&format!("{redraw}{}\n", plain(&text())))
    }

    /// Writes a remark to standard error, unless `--quiet` is set.
    pub(crate) fn remark(self, text: &str) {
        if !self.quiet {
            note(text);
        }
    }

    fn json(self, data: &impl Serialize) -> Result<(), CommandError> {
        let mut text =
            serde_json::to_string_pretty(data).map_err(|error| CommandError::Other(error.to_string()))?;
        text.push('\n');
        write(&text)
    }
}

/// Formats a number with its noun: `1 node`, `2 nodes`.
pub(crate) fn count(number: u64, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

/// Joins the first `max` items, and counts the others: `a,b,+3`.
pub(crate) fn abbreviated<S: Borrow<str>>(items: &[S], max: usize) -> String {
    match items.split_at_checked(max) {
        Some((shown, rest)) if !rest.is_empty() => format!("{},+{}", shown.join(","), rest.len()),
        _ => items.join(","),
    }
}

/// Writes to standard output.
fn write(text: &str) -> Result<(), CommandError> {
    let mut out = stdout().lock();
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// True if the user has started `kenger ctl`. Then the commands in messages begin in the same way.
static IS_CTL: OnceLock<bool> = OnceLock::new();

/// Sets the name under which the user has started the program.
pub(crate) fn set_program(name: &str) {
    let _ = IS_CTL.set(name == "kenger");
}

/// Writes an error with its hint to standard error.
pub(crate) fn print_error(error: &CommandError) {
    if matches!(error, CommandError::OutputClosed | CommandError::DryRun) {
        return;
    }
    note(&format!("error: {}", error.message()));
    if let Some(hint) = error.hint() {
        note(&format!("  {hint}"));
    }
}

/// Writes a line to standard error. Ignores errors, because there is no other place to report them.
pub(crate) fn note(line: &str) {
    let line = plain(line);
    let line = if IS_CTL.get() == Some(&true) { line.replace("kengerctl ", "kenger ctl ") } else { line };
    let _ = writeln!(stderr().lock(), "{line}");
}
