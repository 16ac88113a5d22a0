//! Follows the manual's page about git with Django and PostgreSQL.

use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use kenger_harness::Process;
use nix::unistd::geteuid;
use tempfile::TempDir;

use crate::support::{Cluster, TOKEN, eventually, skip, text};

const MANUAL: &str = include_str!("../../../docs/config-in-git.md");
const NOBODY: u32 = 65_534;

const SETUP: &str = r#"
psql -v ON_ERROR_STOP=1 <<SQL
CREATE ROLE shop;
CREATE ROLE shop_a LOGIN PASSWORD 'first-password' IN ROLE shop;
ALTER ROLE shop_a SET ROLE shop;
CREATE DATABASE shop OWNER shop;
CREATE ROLE staging LOGIN PASSWORD 'of-staging';
CREATE DATABASE staging OWNER staging;
SQL
printf 'SECRET_KEY=k3y-of-staging\nDB_USER=staging\nDB_PASSWORD=of-staging\n' > staging.env
python -m django startproject shop .
cat settings.py >> shop/settings.py
git init -q && git config user.name Ann && git config user.email ann@shop.test
"#;

fn blocks(language: &str) -> Vec<&'static str> {
    MANUAL.split("```").filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Listens only on a socket in the directory. All roles but the superuser need their password.
fn start_postgresql(programs: &Path, directory: &Path) -> Process {
    let command = |name: &str| {
        let mut command = Command::new(programs.join(name));
        command.current_dir(directory).args(["-D", "data"]);
        // PostgreSQL does not run as root.
        if geteuid().is_root() {
            chown(directory, Some(NOBODY), None).unwrap();
            command.uid(NOBODY);
        }
        command
    };
    kenger_testkit::run(command("initdb").args(["--no-sync", "--username=postgres"])).unwrap();
    fs::write(directory.join("data/pg_hba.conf"), "local all postgres trust\nlocal all all scram-sha-256\n")
        .unwrap();
    Process::start(
        "postgres",
        command("postgres").args(["-h", "", "-k"]).arg(directory),
        &directory.join("log"),
        None,
    )
}

#[tokio::test]
async fn a_django_application_gets_from_its_env_file_to_a_rotated_login() {
    let installed = fs::read_dir("/usr/lib/postgresql").ok().and_then(|mut versions| versions.next()?.ok());
    let Some(programs) = installed.map(|version| version.path().join("bin")) else {
        return skip("configuration in git", "postgresql is not installed");
    };
    let python = match kenger_harness::python() {
        Ok(python) => python,
        Err(reason) => return skip("configuration in git", &reason),
    };

    let cluster = Cluster::start(1).await;
    let database = TempDir::new().unwrap();
    let _postgresql = start_postgresql(&programs, database.path());
    let project = TempDir::new().unwrap();
    let folders =
        [python.parent().unwrap(), Path::new(env!("CARGO_BIN_EXE_kengerctl")).parent().unwrap(), &programs];
    let path = format!("{}:/usr/bin:/bin", folders.map(|it| it.to_str().unwrap()).join(":"));
    let shell = |script: &str| {
        let mut command = Command::new("bash");
        command
            .args(["-ec", script])
            .current_dir(&project)
            .env_clear()
            .env("PATH", &path)
            .env("HOME", project.path());
        command.env("KENGER_ENDPOINTS", cluster.api_address(1)).env("KENGER_TOKEN", TOKEN);
        let output = command.env("PGHOST", database.path()).env("PGUSER", "postgres").output().unwrap();
        (output.status.code().unwrap(), text(&output.stdout) + &text(&output.stderr))
    };
    let succeed = |script: &str| {
        let (code, output) = shell(script);
        assert_eq!(code, 0, "{script}\n{output}");
        output
    };
    let query = |prefix: &str| {
        let program = "from django.conf import settings as s; from django.contrib.auth.models import User; \
                       print(User.objects.count(), s.DATABASES['default']['USER'], s.ALLOWED_HOSTS)";
        succeed(&format!("kengerctl config exec {prefix} -- python manage.py shell -v 0 -c \"{program}\""))
    };

    eventually("PostgreSQL is ready", async || shell("pg_isready").0 == 0).await;
    fs::write(project.path().join("settings.py"), blocks("python")[0]).unwrap();
    fs::write(project.path().join(".env"), blocks("ini")[0]).unwrap();
    succeed(SETUP);
    succeed("cp .env old.env");

    let [import, export, pipeline, staging, rotate, remove] = blocks("sh")[..] else {
        panic!("the page has other steps")
    };
    succeed(&[import, export].concat());
    let committed = succeed("git show HEAD:shop.toml");
    assert!(committed.contains(blocks("toml")[0]) && !committed.contains("first-password"), "{committed}");
    assert_eq!(query("shop."), "0 shop_a ['shop.example.com']\n");

    succeed(&[staging, rotate, remove].concat());
    assert_eq!(query("staging."), "0 staging ['staging.example.com']\n");

    succeed(&format!(
        "sed -i s/shop.example.com/www.example.com/ shop.toml; git commit -am host; {pipeline}"
    ));
    assert_eq!(query("shop."), "0 shop_b ['www.example.com']\n");
    succeed(&format!("git revert --no-edit HEAD; {pipeline}"));
    assert_eq!(shell("kengerctl config import old.env --prefix shop. --overwrite").0, 73);
    assert_eq!(query("shop."), "0 shop_b ['shop.example.com']\n");
}
