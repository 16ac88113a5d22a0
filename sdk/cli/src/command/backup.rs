//! The command `backup`.

use std::fs;
use std::io::{self, IsTerminal, Write, stdout};
use std::path::Path;

use indicatif::{ProgressBar, ProgressStyle};
use kenger_atomic_file::{AtomicFile, special_kind};
use kenger_sdk::{BackupDownload, Client, Error};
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
        // A download that breaks starts again with another member, and what was written cannot be taken back.
        let (_, content) = download(client, stale.stale, || Ok(Vec::new()), output).await??;
        stdout().write_all(&content)?;
        return Ok(stdout().flush()?);
    }

    check_destination(&file)?;
    let failed = |error: io::Error| CommandError::Other(format!("{}: {error}", file.display()));
    // Only the user who makes a backup may read it, because it has the hashes of all tokens.
    let create = || AtomicFile::create(&file);
    let (source, written) = download(client, stale.stale, create, output).await?.map_err(failed)?;
    written.commit().map_err(failed)?;

    let BackupDownload { endpoint, revision, bytes: length, .. } = source;
    if stale.stale {
        output.remark(&format!("possibly outdated state of {endpoint}"));
    }
    output.done(&Written { file: &file, revision, bytes: length }, || {
        format!("wrote the state at revision {revision} to {} ({})", file.display(), bytes(length))
    })
}

/// The backup replaces the path. So it would not reach the reader of a pipe, nor the file that a link names.
fn check_destination(file: &Path) -> Result<(), CommandError> {
    let name = file.display();
    if let Some(kind) = special_kind(file) {
        return Err(CommandError::Usage(format!(
            "{name} is {kind}, not a regular file; write the backup to standard output with `kengerctl backup -`"
        )));
    }

    let Ok(link) = fs::read_link(file) else { return Ok(()) };
    let target = fs::canonicalize(file).unwrap_or_else(|_| file.with_file_name(link));
    Err(CommandError::Usage(format!(
        "{name} is a symbolic link, which the backup would replace; name its target instead: {}",
        target.display()
    )))
}

/// Returns the first download that is complete, and its destination. The inner error is that of a destination.
async fn download<W: Write>(
    client: &Client,
    stale: bool,
    create: impl Fn() -> io::Result<W>,
    output: Output,
) -> Result<io::Result<(BackupDownload, W)>, Error> {
    let bar = if output.wants_progress() { ProgressBar::no_length() } else { ProgressBar::hidden() };
    let style = ProgressStyle::with_template("backup [{bar:30}] {bytes} of {total_bytes}, {eta} left");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));

    let result = client.backup_with(consistency(stale), |download| receive(download, create(), &bar)).await;
    bar.finish_and_clear();
    result
}

async fn receive<W: Write>(
    mut download: BackupDownload,
    mut destination: io::Result<W>,
    bar: &ProgressBar,
) -> Result<io::Result<(BackupDownload, W)>, Error> {
    bar.set_length(download.bytes);

    let mut received = 0;
    while let Ok(writer) = &mut destination
        && let Some(chunk) = download.next().await?
    {
        if let Err(error) = writer.write_all(&chunk) {
            return Ok(Err(error));
        }
        received += chunk.len() as u64;
        bar.set_position(received.max(bar.position()));
    }
    Ok(destination.map(|destination| (download, destination)))
}
