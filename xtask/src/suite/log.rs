//! The file with the output of a step. While the step runs, its latest line is shown as progress.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use crate::process::Output;

/// A terminal has one line of progress, which is redrawn.
const REDRAW_INTERVAL: Duration = Duration::from_millis(250);
/// A pipe gets a new line each time.
const PRINT_INTERVAL: Duration = Duration::from_secs(30);
const LINE_BYTES_MAX: u64 = 1024;

pub(super) struct Log {
    path: PathBuf,
    pub(super) output: Output,
}

impl Log {
    pub(super) fn create(path: &Path) -> Result<Self, String> {
        let file = path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| File::create(path));
        let file = file.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path: path.to_owned(), output: Output::File(Arc::new(file)) })
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.path).unwrap_or_default()).into_owned()
    }

    /// Shows progress until `work` returns.
    pub(super) fn follow<T>(&self, work: impl FnOnce() -> T) -> T {
        std::thread::scope(|scope| {
            let (_working, ended) = mpsc::channel();
            scope.spawn(move || self.show_progress(&ended));
            work()
        })
    }

    fn show_progress(&self, ended: &Receiver<()>) {
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{wide_msg}") {
            bar.set_style(style);
        }

        let interval = if bar.is_hidden() { PRINT_INTERVAL } else { REDRAW_INTERVAL };
        while ended.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
            let line = format!("{:>6} s  {}", bar.elapsed().as_secs(), self.last_line().unwrap_or_default());
            if bar.is_hidden() {
                println!("{}", line.trim_end());
            } else {
                bar.set_message(line);
            }
        }
        bar.finish_and_clear();
    }

    fn last_line(&self) -> io::Result<String> {
        let mut file = File::open(&self.path)?;
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(LINE_BYTES_MAX)))?;
        let mut tail = Vec::new();
        file.read_to_end(&mut tail)?;
        Ok(String::from_utf8_lossy(&tail).trim_end().lines().last().unwrap_or_default().trim().to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_is_the_last_line_that_has_text() {
        let directory = tempfile::tempdir().unwrap();
        let log = Log::create(&directory.path().join("suite/build.log")).unwrap();
        assert_eq!(log.last_line().unwrap(), "");

        log.follow(|| log.output.print(&format!("{}\n   Compiling kenger\n\n", "日".repeat(1000))));
        assert_eq!(log.last_line().unwrap(), "Compiling kenger");
    }
}
