//! Tests `kenger files`.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use nix::sys::stat::Mode;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::support::{EXIT_USAGE, eventually, free_address, kenger, text};

struct Server {
    _process: Child,
    directory: TempDir,
    address: SocketAddr,
}

struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Response {
    fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }
}

/// Each file contains its path.
fn create(directory: &Path, files: &str) {
    for file in files.split(',') {
        fs::create_dir_all(directory.join(file).parent().unwrap()).unwrap();
        fs::write(directory.join(file), file).unwrap();
    }
}

impl Server {
    async fn start(files: &str, arguments: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        create(directory.path(), files);
        let address = free_address();

        let mut command = Command::from(kenger());
        command.args(["files", "--bind", &address.ip().to_string()]).env("PORT", address.port().to_string());
        command.args(
            arguments.split_whitespace().map(|word| word.replace("$PWD", directory.path().to_str().unwrap())),
        );
        command.env("KENGER_EARLIER_DIRECTORIES", "deleted\nv1");
        let process = command.current_dir(&directory).kill_on_drop(true).spawn().unwrap();
        eventually("the server listens", async || TcpStream::connect(address).await.is_ok()).await;
        Self { _process: process, directory, address }
    }

    async fn send(&self, method: &str, path: &str, headers: &[&str]) -> Response {
        let start = format!("{method} {path} HTTP/1.1\r\nHost: a\r\nConnection: close");
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all([&[&*start], headers, &["\r\n"]].concat().join("\r\n").as_bytes()).await.unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        Response { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() }
    }

    async fn expect(&self, path: &str, headers: &[&str], status: u16, body: &str) -> Response {
        let response = self.send("GET", path, headers).await;
        assert_eq!((response.status, &*response.body), (status, body), "{path} {headers:?}");
        response
    }
}

const NOT_FOUND: &str = "404 Not Found\n";

#[tokio::test]
async fn a_site_has_indexes_clean_urls_and_its_own_404_page() {
    let server =
        Server::start("index.html,404.html,docs/index.html,blog.html,blog/1.2.html,中 文+.txt", "").await;
    for (path, file) in [
        ("/?a=b", "index.html"),
        ("/docs/", "docs/index.html"),
        ("/blog", "blog.html"),
        ("/blog/1.2", "blog/1.2.html"),
        ("/%E4%B8%AD%20%E6%96%87+.txt", "中 文+.txt"),
    ] {
        let response = server.expect(path, &["Accept-Encoding: gzip, br"], 200, file).await;
        assert_eq!(response.header("cache-control"), "no-cache");
    }

    assert_eq!(server.expect("//docs?a=b", &[], 307, "").await.header("location"), "./docs/?a=b");
    for path in ["/missing", "/blog/", "/index.html/a"] {
        server.expect(path, &["Range: bytes=0-1", "If-None-Match: *"], 404, "404.html").await;
    }
    assert_eq!(server.send("HEAD", "/", &[]).await.header("content-length"), "10");
    assert_eq!(server.send("POST", "/", &[]).await.status, 405);
}

#[tokio::test]
async fn ranges_and_validators_never_mix_two_versions() {
    let server = Server::start("app.js,app.js.gz,app.js.br", ".").await;
    let first = server.expect("/app.js", &[], 200, "app.js").await;
    let range = "Range: bytes=4-";

    for (validator, condition, other) in [
        ("etag", "If-None-Match", "\"other\""),
        ("last-modified", "If-Modified-Since", "Fri, 01 Jan 2100 00:00:00 GMT"),
    ] {
        let current = first.header(validator);
        server.expect("/app.js", &[&format!("{condition}: {current}")], 304, "").await;
        server.expect("/app.js", &[&format!("{condition}: {other}")], 200, "app.js").await;
        server.expect("/app.js", &[range, &format!("If-Range: {current}")], 206, "js").await;
        server.expect("/app.js", &[range, &format!("If-Range: {other}")], 200, "app.js").await;
    }
    server.expect("/app.js", &["Range: bytes=9-"], 416, "").await;

    for (coding, file) in [("gzip", "app.js.gz"), ("br", "app.js.br")] {
        let response =
            server.expect("/app.js", &[&format!("Accept-Encoding: zstd, {coding}")], 200, file).await;
        let headers = ["content-encoding", "content-type", "vary"].map(|name| response.header(name));
        assert_eq!(headers, [coding, "text/javascript", "accept-encoding"]);
    }
}

#[tokio::test]
async fn only_visible_regular_files_inside_the_directory_are_served() {
    let server = Server::start(
        "secret,site2/a,site/a,site/.env,site/.git/config,site/.well-known/a,site/a..b",
        "site",
    )
    .await;
    let site = server.directory.path().join("site");
    for (link, target) in [
        ("out", "../secret"),
        ("index.html", "../secret"),
        ("a.gz", "../secret"),
        ("up", ".."),
        ("env", ".env"),
        ("loop", "loop"),
        ("in", "a"),
    ] {
        symlink(target, site.join(link)).unwrap();
    }
    nix::unistd::mkfifo(&site.join("pipe"), Mode::S_IRWXU).unwrap();

    let long = format!("/{}", "a".repeat(5_000));
    let absolute = format!("/%2F{}/secret", server.directory.path().display());
    let paths = "/ /.env /%2eenv /.git/config /../secret /%2e%2e%2fsecret /out /up /up/site2/a /env /loop /pipe /a%00 /%ff";
    for path in paths.split(' ').chain([&*long, &*absolute]) {
        server.expect(path, &[], 404, NOT_FOUND).await;
        assert_eq!(server.send("HEAD", path, &[]).await.status, 404, "{path}");
    }
    for (path, file) in [
        ("/a", "site/a"),
        ("/in", "site/a"),
        ("/a..b", "site/a..b"),
        ("/.well-known/a", "site/.well-known/a"),
    ] {
        server.expect(path, &["Accept-Encoding: gzip"], 200, file).await;
    }
}

#[tokio::test]
async fn the_fallback_replaces_pages_but_no_assets_and_is_never_immutable() {
    let server = Server::start("index.html,assets/a.js", "--fallback index.html --immutable /assets").await;
    server.expect("/users/a.b", &["Accept: text/html,*/*"], 200, "index.html").await;
    for (path, status, body, is_immutable) in [
        ("/assets/a.js", 200, "assets/a.js", true),
        ("/assets/b.js", 404, NOT_FOUND, false),
        ("/assets/7", 200, "index.html", false),
    ] {
        let response = server.expect(path, &[], status, body).await;
        assert_eq!(response.header("cache-control").contains("immutable"), is_immutable, "{path}");
    }
}

#[tokio::test]
async fn assets_of_two_versions_and_later_uploads_are_served_at_their_paths() {
    let server =
        Server::start("v1/a,v1/old,v2/a,settings.py", "/static=v2 /static/=v1 --uploads /media=$PWD/media")
            .await;
    server.expect("/", &[], 200, "200 OK\n").await;
    server.expect("/static/a", &[], 200, "v2/a").await;
    server.expect("/static/old", &[], 200, "v1/old").await;
    for path in ["/settings.py", "/statica", "/static../settings.py", "/media/a.svg"] {
        server.expect(path, &[], 404, NOT_FOUND).await;
    }

    for (file, policy) in [("media/a.svg", "sandbox"), ("media/404.html", "sandbox"), ("media/a.pdf", "")] {
        create(server.directory.path(), file);
        assert_eq!(
            server.expect(&format!("/{file}"), &[], 200, file).await.header("content-security-policy"),
            policy
        );
    }
    server.expect("/media/missing", &[], 404, NOT_FOUND).await;
}

#[tokio::test]
async fn an_upload_is_sandboxed_and_never_precompressed_on_any_path() {
    let server = Server::start(
        "up/x.html,up/x.html.gz,up/x.html.br,up/x.html.zst,up/only.gz,up/sub/index.html,up2/a.html,up2/a.html.gz",
        ". /again=. /inner=up/sub --uploads /up=$PWD/link",
    )
    .await;
    for (link, target) in [
        ("link", "up"),
        ("page.html", "up/x.html"),
        ("404.html", "up/x.html"),
        ("up/out.html", "../up2/a.html"),
    ] {
        symlink(target, server.directory.path().join(link)).unwrap();
    }
    let accept = ["Accept-Encoding: gzip, br, zstd"];

    for (paths, status, file, policy) in [
        ("/up/x.html //up/x.html /%75p/x.html /up%2Fx.html /./up/x.html //up/x", 200, "up/x.html", "sandbox"),
        ("/again/up/x.html /link/x.html /page.html", 200, "up/x.html", "sandbox"),
        ("//up/sub/ /inner/", 200, "up/sub/index.html", "sandbox"),
        ("//up/out.html", 200, "up2/a.html", "sandbox"),
        ("/missing //up/only", 404, "up/x.html", "sandbox"),
        ("/up/only", 404, NOT_FOUND, ""),
        ("/up/only.gz", 200, "up/only.gz", ""),
        ("/up2/a.html", 200, "up2/a.html.gz", ""),
    ] {
        for path in paths.split(' ') {
            for response in
                [server.expect(path, &accept, status, file).await, server.send("HEAD", path, &accept).await]
            {
                assert_eq!(response.header("content-security-policy"), policy, "{path}");
                assert_eq!(response.header("content-length"), file.len().to_string(), "{path}");
            }
        }
    }
}

#[tokio::test]
async fn only_a_range_outside_the_file_is_unsatisfiable() {
    let server = Server::start("abcd", ".").await;
    fs::write(server.directory.path().join("empty"), "").unwrap();

    for (path, range, status, body, content_range) in [
        ("/abcd", "bytes=-500", 206, "abcd", "bytes 0-3/4"),
        ("/abcd", "bytes=-4", 206, "abcd", "bytes 0-3/4"),
        ("/abcd", "bytes=-1", 206, "d", "bytes 3-3/4"),
        ("/abcd", "bytes=2-500", 206, "cd", "bytes 2-3/4"),
        ("/abcd", "bytes=-0", 416, "", "bytes */4"),
        ("/abcd", "bytes=4-", 416, "", "bytes */4"),
        ("/abcd", "bytes=-99999999999999999999", 200, "abcd", ""),
        ("/abcd", "bytes=0-99999999999999999999", 200, "abcd", ""),
        ("/abcd", "bytes=0-0,-500", 200, "abcd", ""),
        ("/abcd", "items=0-1", 200, "abcd", ""),
        ("/empty", "bytes=-500", 200, "", ""),
        ("/empty", "bytes=0-", 200, "", ""),
    ] {
        let response = server.expect(path, &[&format!("Range: {range}")], status, body).await;
        assert_eq!(response.header("content-range"), content_range, "{range}");
    }
}

#[tokio::test]
async fn a_file_of_any_date_is_served() {
    // Unlike ext4, tmpfs stores dates after the year 9999.
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    create(directory.path(), "a");
    let server = Server::start("unused", directory.path().to_str().unwrap()).await;
    let year_10000 = UNIX_EPOCH + Duration::from_secs(253_402_300_800);
    let instant = Duration::from_nanos(1);

    for (date, has_validators) in
        [(UNIX_EPOCH - instant, false), (UNIX_EPOCH, true), (year_10000 - instant, true), (year_10000, false)]
    {
        fs::File::open(directory.path().join("a")).unwrap().set_modified(date).unwrap();
        let response =
            server.expect("/a", &["If-Modified-Since: Fri, 01 Jan 2100 00:00:00 GMT"], 200, "a").await;
        assert_eq!(!response.header("etag").is_empty(), has_validators, "{date:?}");
        assert_eq!(server.send("HEAD", "/a", &[]).await.status, 200);
    }
}

#[tokio::test]
async fn a_directory_that_a_build_has_created_again_is_served() {
    let server = Server::start("old.html", ".").await;
    fs::remove_dir_all(&server.directory).unwrap();
    create(server.directory.path(), "index.html");
    server.expect("/", &[], 200, "index.html").await;
}

#[test]
fn a_wrong_directory_or_fallback_prevents_the_start() {
    for (argument, cause) in [
        ("missing", "cannot serve the directory"),
        ("/static=", "cannot serve the directory"),
        ("--uploads=/media=$STATE_DIRECTORY/media", "cannot serve the directory"),
        ("static=.", "must start with /"),
        ("--fallback=missing.html", "does not exist"),
    ] {
        let output = kenger().args(["files", "--bind=127.0.0.1", "--port=1", argument]).output().unwrap();
        assert_eq!(output.status.code(), Some(EXIT_USAGE), "{argument}");
        assert!(text(&output.stderr).contains(cause), "{argument}: {}", text(&output.stderr));
    }
}

#[tokio::test]
async fn only_immutable_files_and_chunks_come_from_earlier_versions() {
    let files = "dist/assets/both.js,v1/dist/assets/both.js,v1/dist/assets/old.js,v1/dist/removed.html";
    let server = Server::start(files, "dist missing --immutable /assets").await;

    server.expect("/assets/both.js", &[], 200, "dist/assets/both.js").await;
    create(server.directory.path(), "v1/dist/lazy-B3x9Kq1z.js,v1/dist/app.config.js");
    server.expect("/lazy-B3x9Kq1z.js", &[], 200, "v1/dist/lazy-B3x9Kq1z.js").await;
    server.expect("/assets/old.js", &[], 200, "v1/dist/assets/old.js").await;
    for (path, agent) in [
        ("/removed.html", "curl"),
        ("/app.config.js", "curl"),
        ("/assets/../removed.html", "curl"),
        ("/assets/old.js", "kenger-rollout-check/1"),
    ] {
        assert_eq!(server.send("GET", path, &[&format!("User-Agent: {agent}")]).await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn listen_names_the_address_and_must_agree_with_the_variable() {
    let directory = tempfile::tempdir().unwrap();
    let address = free_address();
    let mut command = Command::from(kenger());
    command.args(["files", "--listen", &address.to_string()]).current_dir(&directory).kill_on_drop(true);

    let conflict = command.env("PORT", "1").output().await.unwrap();
    assert_eq!(conflict.status.code(), Some(EXIT_USAGE));
    assert!(text(&conflict.stderr).contains("another port"));

    let _server = command.env_remove("PORT").spawn().unwrap();
    eventually("the server listens", async || TcpStream::connect(address).await.is_ok()).await;
}
