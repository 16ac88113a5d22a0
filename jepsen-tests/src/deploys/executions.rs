//! Counts how often a program has executed the requests, from its request log.

use std::collections::HashSet;
use std::path::Path;

/// The requests that all instances of a program have executed.
#[derive(Debug, PartialEq, Eq)]
pub struct Executions {
    pub distinct: usize,
    /// Executions of a request after its first one.
    pub duplicates: usize,
}

impl Executions {
    /// Reads a log with one request id per line.
    pub(super) fn read(log: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(log).map_err(|error| format!("{}: {error}", log.display()))?;
        let distinct = text.lines().collect::<HashSet<_>>().len();
        Ok(Self { distinct, duplicates: text.lines().count() - distinct })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_id_is_a_duplicate() {
        let log = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&log, "1\n2\n12\n1\n").unwrap();
        assert_eq!(Executions::read(log.path()), Ok(Executions { distinct: 3, duplicates: 1 }));
    }
}
