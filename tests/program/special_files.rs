//! No command replaces a pipe, a device or a link to one. All of them are in a temporary directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use nix::sys::signal::Signal;
use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use nix::unistd::mkfifo;
use tempfile::TempDir;

use crate::gateway::get;
use crate::run::Running;
use crate::support::{Cluster, EXIT_USAGE, TOKEN, eventually, free_address, kenger, text};

/// Only root can create a device.
fn special_names(directory: &Path) -> impl Iterator<Item = &'static str> {
    let has_device = directory.join("null").exists();
    ["pipe", "to-pipe", "stdout"].into_iter().chain(has_device.then_some("null"))
}

fn special_files() -> TempDir {
    let directory = TempDir::new().unwrap();
    mkfifo(&directory.path().join("pipe"), Mode::S_IRWXU).unwrap();
    symlink("pipe", directory.path().join("to-pipe")).unwrap();
    let _ = mknod(&directory.path().join("null"), SFlag::S_IFCHR, Mode::S_IRWXU, makedev(1, 3));
    symlink("/proc/self/fd/1", directory.path().join("stdout")).unwrap();
    directory
}

fn regular_files(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let files = entries.filter(|entry| entry.file_type().unwrap().is_file());
    files.map(|entry| entry.file_name().into_string().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_goes_only_to_a_regular_file_or_to_standard_output() {
    let cluster = Cluster::start(1).await;
    let directory = special_files();
    let root = directory.path().canonicalize().unwrap();
    let backup = async |name: &str| cluster.ctl(&format!("backup {}", root.join(name).display())).await;

    for name in special_names(&root) {
        let (code, _, error) = backup(name).await;
        assert!(code == EXIT_USAGE && error.contains("ctl backup -`"), "{name}: {error}");
    }

    symlink("real", root.join("latest")).unwrap();
    for _target_exists in [false, true] {
        let (code, _, error) = backup("latest").await;
        assert!(code == EXIT_USAGE && error.contains(&*root.join("real").to_string_lossy()), "{error}");
        assert_eq!(backup("real").await.0, 0);
    }
    symlink(&root, root.join("folder")).unwrap();
    assert_eq!(backup("folder/real").await.0, 0, "only the file itself must be no link");
    assert_eq!(regular_files(&root), ["real"]);

    let piped = cluster.command("backup -").output().await.unwrap();
    assert!(piped.status.success() && !piped.stdout.is_empty(), "{}", text(&piped.stderr));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_serves_without_a_cache_if_that_is_no_regular_file() {
    let cluster = Cluster::start(1).await;
    cluster.json("ns add web").await;

    let directory = special_files();
    for name in special_names(directory.path()) {
        let admin = free_address();
        let mut command = kenger();
        command.args(["gateway", "--registry", &cluster.api_address(1), "--admin", &admin.to_string()]);
        command.args(["--listen", &format!("{}=web", free_address())]).env("KENGER_GATEWAY_TOKEN", TOKEN);
        command.arg("--cache-file").arg(directory.path().join(name));

        let mut gateway = Running::start(command);
        gateway.line("the cache is off");
        eventually("the gateway is ready", async || {
            get(admin, "/readyz").await.is_some_and(|response| response.starts_with("HTTP/1.1 200"))
        })
        .await;
        gateway.signal(Signal::SIGTERM);
        assert_eq!(gateway.exit_code(), Some(0));
        assert_eq!(regular_files(directory.path()), [""; 0], "{name}");
    }
}
