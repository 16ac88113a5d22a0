//! Saves the state of a member whose data directory is lost while it runs.
//!
//! The backup has a name that the next start looks for. Until the data is back in a cluster, that file keeps a
//! supervisor's restart from serving an empty or outdated registry. Then it is renamed, and never deleted.

use std::fs;
use std::io::{self, BufWriter};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{self, Path, PathBuf};
use std::time::Duration;

use kenger_atomic_file::AtomicFile;
use kenger_cluster::backup::{self, Backup, BackupFile};
use kenger_cluster::config::Founding;
use kenger_cluster::{
    DirectoryLoss, Env, GENERATED_SECRET_FILE, Member, MemberConfig, PeerSecret, StartError,
};
use nix::unistd::geteuid;
use tokio::time::sleep;

/// Time for a running `rm -rf` to finish, so that it neither deletes the backup nor fails because of it.
const REMOVAL_WAIT: Duration = Duration::from_millis(500);
/// Interval between checks whether the member belongs to a cluster again.
const JOIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Says whether other members had the state, too.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    OnlyMember,
    Replica,
}

/// The rescue backups of one data directory.
pub(super) struct Rescue {
    /// Directories to try, the best one first.
    directories: Vec<PathBuf>,
    /// Identifies the data directory, because members may share the other directories.
    key: String,
}

impl Rescue {
    pub(super) fn new(data_dir: &Path, backup_dir: Option<&Path>) -> io::Result<Self> {
        // Collecting the components drops a trailing slash.
        let data_dir: PathBuf = path::absolute(data_dir)?.components().collect();
        // Under systemd and in containers the parent is usually read-only.
        let mut directories = [backup_dir, data_dir.parent(), Some(&data_dir), Some(Path::new("/var/tmp"))];
        // A volume outlives its container, and the directory above it may not.
        if is_mount_point(&data_dir) {
            directories.swap(1, 2);
        }
        let directories = directories.into_iter().flatten().map(Path::to_owned).chain([std::env::temp_dir()]);
        Ok(Self { directories: directories.collect(), key: backup::directory_key(&data_dir) })
    }

    /// Saves the state, and returns the message for the operator.
    pub(super) async fn save(&self, loss: DirectoryLoss) -> String {
        let DirectoryLoss { reason, backup, member, is_only_voter, generated_secret } = loss;
        let Some(backup) = backup else {
            return format!("{reason}. The member had no data yet; start it with an empty data directory");
        };
        let source = if is_only_voter { Source::OnlyMember } else { Source::Replica };

        sleep(REMOVAL_WAIT).await;
        let saved =
            tokio::task::block_in_place(|| self.write_anywhere(&backup, generated_secret.as_ref(), source));
        let restore = match saved {
            Some(path) => restore_instructions(&path),
            None => "the state could not be saved; restore the latest backup".to_owned(),
        };
        match source {
            Source::OnlyMember => format!("{reason}; {restore}"),
            Source::Replica => format!(
                "{reason}. Start the member with an empty data directory and, unless it rejoins automatically, run \
                 `kengerctl member replace {member}`. In case the other members have lost their data, too: {restore}"
            ),
        }
    }

    fn write_anywhere(
        &self,
        backup: &Backup,
        secret: Option<&PeerSecret>,
        source: Source,
    ) -> Option<PathBuf> {
        for directory in &self.directories {
            let path = self.path(directory, source);
            if let Err(error) = write(backup, directory, &path) {
                tracing::warn!("cannot save the state in {}: {error}", directory.display());
                continue;
            }
            // Replaces the secret that a deleted backup has left behind.
            if let Some(secret) = secret
                && let Err(error) = kenger_atomic_file::replace(&secret_path(&path), secret.normalized())
            {
                tracing::warn!("cannot save {GENERATED_SECRET_FILE}, so a restore changes the pin: {error}");
            }
            return Some(path);
        }
        None
    }

    /// Checks that a start does not discard a rescued state. A replica may start empty to rejoin its cluster,
    /// but not to found one.
    pub(super) async fn check_start(&self, config: &mut MemberConfig) -> Result<(), StartError> {
        let env = Env::system();
        for (path, source) in self.pending() {
            let advice = match BackupFile::read(&env, &path) {
                // Members with the same `data_dir` on different machines may share `backup_dir`.
                Ok(rescued) if !config.joins && rescued.member() != config.id => continue,
                Ok(rescued)
                    if backup::is_superseded(&env, &rescued, &config.data_dir, config.store).await =>
                {
                    continue;
                }
                Ok(_) => restore_instructions(&path),
                Err(error) => format!("the rescue backup {} cannot be read: {error}", path.display()),
            };

            let reason = format!(
                "data was lost while the member last ran; {advice}. To start without that state, delete the file"
            );
            match source {
                Source::OnlyMember => {
                    return Err(StartError::DataDir { path: config.data_dir.clone(), reason });
                }
                Source::Replica => config.founding = Founding::Never(reason),
            }
        }
        Ok(())
    }

    /// Renames the backups once the member belongs to a cluster, so that later starts ignore them.
    pub(super) async fn archive_when_joined(&self, member: &Member) {
        let env = Env::system();
        for (path, _) in self.pending() {
            while member.cluster_id().is_none() {
                sleep(JOIN_CHECK_INTERVAL).await;
            }
            if !BackupFile::read(&env, &path).is_ok_and(|rescued| rescued.member() == member.id()) {
                continue;
            }

            let archived = path.with_extension(format!("{}.backup", env.unix_ms()));
            // Fails if the backup has no secret.
            let _ = fs::rename(secret_path(&path), secret_path(&archived));
            match fs::rename(&path, &archived) {
                Ok(()) => tracing::info!(file = %archived.display(), "archived the rescue backup"),
                Err(error) => tracing::warn!("cannot rename {}: {error}; move it away", path.display()),
            }
        }
    }

    /// Lists the backups that are not archived. Anyone can write to `/tmp`, so only this user's files count.
    fn pending(&self) -> Vec<(PathBuf, Source)> {
        let candidates = self.directories.iter().flat_map(|directory| {
            [Source::OnlyMember, Source::Replica].map(|source| (self.path(directory, source), source))
        });
        candidates.filter(|(path, _)| is_own(path)).collect()
    }

    fn path(&self, directory: &Path, source: Source) -> PathBuf {
        let suffix = if source == Source::Replica { "-replica" } else { "" };
        directory.join(format!("kenger-rescue-{}{suffix}.backup", self.key))
    }
}

fn is_mount_point(directory: &Path) -> bool {
    let device = |path: &Path| fs::metadata(path).ok().map(|metadata| metadata.dev());
    device(directory).zip(directory.parent().and_then(device)).is_some_and(|(own, parent)| own != parent)
}

fn is_own(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|file| file.is_file() && file.uid() == geteuid().as_raw())
}

fn secret_path(backup: &Path) -> PathBuf {
    backup.with_extension("secret")
}

fn restore_instructions(backup: &Path) -> String {
    let restore = format!(
        "the state is saved as a backup. Run `kenger restore {}` with the settings of the member, then start it",
        backup.display()
    );
    let secret = secret_path(backup);
    if !is_own(&secret) {
        return restore;
    }
    format!(
        "{restore}. To keep the CA and its pin, first copy `{}` into the data directory as `{GENERATED_SECRET_FILE}`",
        secret.display()
    )
}

/// Writes a file durably and readable only by its owner. Never overwrites one, and follows no symbolic link.
fn write(backup: &Backup, directory: &Path, path: &Path) -> io::Result<()> {
    // It may be the data directory, in which other users read the pin.
    fs::DirBuilder::new().recursive(true).mode(0o711).create(directory)?;
    let mut writer = BufWriter::new(AtomicFile::create(path)?);
    backup.write_to(&mut writer)?;
    writer.into_inner()?.commit_new()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_preferred_to_its_parent() {
        let first_choice = |data_dir: &Path| Rescue::new(data_dir, None).unwrap().directories.remove(0);
        let plain = tempfile::tempdir().unwrap();

        assert_eq!(first_choice(Path::new("/proc")), Path::new("/proc"));
        assert_eq!(first_choice(plain.path()), plain.path().parent().unwrap());
    }
}
