//! The command `backup`.

use std::io::{IsTerminal, Write, stdout};
use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use kenger_atomic_file::AtomicFile;
use kenger_sdk::{BackupDownload, Client};
use kenger_types::Revision;
use serde::Serialize;

use super::consistency;
use crate::args::BackupArgs;
use crate::error::CommandError;
use crate::output::{Output, bytes};

#[derive(Serialize)]
struct Written<'a> {
    file: &'a Path,
    revision: Revision,
    bytes: u64,
}

pub(super) async fn run(client: &Client, args: BackupArgs, output: Output) -> Result<(), CommandError> {
    let BackupArgs { file, stale } = args;
    if file == Path::new("-") {
        if stdout().is_terminal() {
            return Err(CommandError::Usage(
                "the backup is not text: redirect the output to a file".to_owned(),
            ));
        }
        let download = client.backup(consistency(stale.stale)).await?;
        return receive(download, &mut stdout().lock(), output).await;
    }
    let failed = |error: std::io::Error| CommandError::Other(format!("{}: {error}", file.display()));
    let download = client.backup(consistency(stale.stale)).await?;
    if stale.stale {
        output.remark(&format!("possibly outdated state of {}", download.endpoint));
    }
    let (revision, length) = (download.revision, download.bytes);
    // Only the user who makes a backup may read it, because it has the hashes of all tokens.
    let mut written = AtomicFile::create(&file).map_err(failed)?;
    receive(download, &mut written, output).await?;
    written.commit().map_err(failed)?;
    output.done(&Written { file: &file, revision, bytes: length }, || {
        format!("wrote the state at revision {revision} to {} ({})", file.display(), bytes(length))
    })
}

async fn receive(
    mut download: BackupDownload,
    file: &mut impl Write,
    output: Output,
) -> Result<(), CommandError> {
    let bar = if output.wants_progress() { ProgressBar::new(download.bytes) } else { ProgressBar::hidden() };
    let style = ProgressStyle::with_template("backup [{bar:30}] {bytes} of {total_bytes}, {eta} left");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));
    while let Some(chunk) = download.next().await? {
        file.write_all(&chunk)?;
        bar.inc(chunk.len() as u64);
    }
    file.flush()?;
    bar.finish_and_clear();
    Ok(())
}
