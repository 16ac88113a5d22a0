//! Messages for the operator. A closed terminal must not interrupt a change of the machine, so write errors are ignored.

use std::io::{Write, stderr, stdout};

use crate::{CommandError, Result};

/// Escapes what a terminal would interpret, but keeps the tabs of stack traces.
fn plain(text: &str) -> String {
    text.split('\t').map(kengerctl::shared::plain).collect::<Vec<_>>().join("\t")
}

pub fn say(text: &str) {
    let _ = writeln!(stdout(), "{}", plain(text));
}

/// Writes to standard error, in one call, because that has no buffer and may share a pipe with standard output.
pub fn remark(text: &str) {
    let _ = stderr().write_all(format!("{}\n", plain(text)).as_bytes());
}

pub fn warn(text: &str) {
    remark(&format!("warning: {text}"));
}

/// Asks before an action, unless the command has `--yes`.
pub fn confirm(action: &str, yes: bool) -> Result<()> {
    match if yes { Some(true) } else { kengerctl::ask(&format!("Do you want to {action}? [y/N] "))? } {
        Some(true) => Ok(()),
        Some(false) => Err(CommandError::Declined),
        None => Err(CommandError::Usage(format!("use --yes to {action}"))),
    }
}
