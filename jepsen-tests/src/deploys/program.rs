//! The programs: web services in several languages, each of which registers in another way.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;
use kenger_types::NamespaceName;

use crate::harness::{kenger_command, python, repository};

/// The port of each instance. Each has an address of its own.
pub(super) const PORT: u16 = 8_000;

/// A real program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, ValueEnum)]
pub enum Program {
    /// Flask under gunicorn with four workers, registered by `kengerkit`.
    Flask,
    /// FastAPI under uvicorn, registered by `kenger run`. Also serves WebSockets.
    Fastapi,
    /// A service written with axum, registered by the Rust SDK.
    Axum,
    /// Java's `HttpServer`, registered by the class in `docs/KengerNode.java`.
    Java,
    /// `python3 -m http.server`, registered by `kenger run`.
    Shell,
    /// Django under gunicorn with two threaded workers, registered by `kenger run`.
    Django,
    /// A Node server started by `npm start`, registered by `kenger run`.
    Node,
}

/// The address of an instance, and how it reaches the registry.
#[derive(Debug)]
pub(super) struct Site<'a> {
    pub(super) host: &'a str,
    /// `None` behind nginx: the program does not register.
    pub(super) registry: Option<Registry<'a>>,
    /// For generated files.
    pub(super) directory: &'a Path,
}

#[derive(Debug)]
pub(super) struct Registry<'a> {
    /// The addresses of the members, separated by commas.
    pub(super) members: &'a str,
    pub(super) token: &'a str,
}

impl Program {
    /// All programs.
    pub const ALL: [Self; 7] =
        [Self::Flask, Self::Fastapi, Self::Axum, Self::Java, Self::Shell, Self::Django, Self::Node];

    pub(super) fn namespace(self) -> NamespaceName {
        self.to_string().parse().unwrap()
    }

    /// Returns true if it runs without a registry. Without `kenger run`, SIGTERM to npm leaves the server running.
    pub(super) fn is_independent(self) -> bool {
        !matches!(self, Self::Axum | Self::Node)
    }

    pub(super) fn takes_posts(self) -> bool {
        self != Self::Shell
    }

    pub(super) fn takes_websockets(self) -> bool {
        self == Self::Fastapi
    }

    /// Returns the file to which all instances append the id of each request that they execute, if the program does that.
    pub(super) fn request_log(self, directory: &Path) -> Option<PathBuf> {
        matches!(self, Self::Django | Self::Node).then(|| directory.join(format!("{self}.requests")))
    }

    /// Returns the path that answers GET requests.
    pub(super) fn path(self) -> &'static str {
        "/"
    }

    /// Returns the command that runs an instance.
    ///
    /// # Errors
    /// The Python packages of the tests cannot be installed.
    pub(super) fn command(self, site: &Site<'_>) -> Result<Command, String> {
        let (host, port) = (site.host, PORT.to_string());
        let address = format!("{host}:{port}");
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/deploys/programs");
        let mut command = match self {
            Self::Flask => {
                let mut command = Command::new(python()?.with_file_name("gunicorn"));
                // Instead of the original client, which is installed.
                command.env("PYTHONPATH", repository().join("sdk/python/src"));
                command.args(["--workers", "4", "--bind", &address, "flask_service:app"]);
                command
            }
            Self::Fastapi => {
                let uvicorn = python()?.with_file_name("uvicorn");
                let mut command = registered(self, site, &uvicorn);
                command.args([
                    "--host",
                    host,
                    "--port",
                    &port,
                    "--log-level",
                    "warning",
                    "fastapi_service:app",
                ]);
                command
            }
            Self::Axum => {
                let mut command = kenger_command();
                command.args(["demo-service", "--version", "v1", "--listen", &address]);
                command.args(["--namespace", self.namespace().as_str()]);
                command.args(site.registry.iter().flat_map(|registry| ["--registry", registry.members]));
                command
            }
            Self::Java => {
                let mut command = Command::new("java");
                command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto"]);
                command.arg(java_service(site.directory)?).args([host, &port, self.namespace().as_str()]);
                command
            }
            Self::Shell => {
                let mut command = registered(self, site, Path::new("python3"));
                command.args(["-m", "http.server", "--bind", host, &port]);
                command
            }
            Self::Django => {
                let mut command = registered(self, site, &python()?.with_file_name("gunicorn"));
                command.args(["--workers", "2", "--threads", "4", "--bind", &address, "django_service:app"]);
                // gunicorn creates its control socket there.
                command.env("HOME", site.directory);
                command
            }
            Self::Node => {
                let mut command = registered(self, site, Path::new("npm"));
                command.args(["start", "--offline", "--no-update-notifier", "--cache"]);
                command.arg(site.directory.join("npm"));
                command
            }
        };
        command.envs(self.request_log(site.directory).map(|log| ("REQUEST_LOG", log)));
        command.current_dir(folder).env("PYTHONUNBUFFERED", "1").env("PYTHONDONTWRITEBYTECODE", "1");
        command.env("KENGER_REGISTRY_HOST", host).env("KENGER_REGISTRY_PORT", &port);
        command.env("KENGER_REGISTRY_NAMESPACE", self.namespace().as_str());
        if let Some(Registry { members, token }) = &site.registry {
            command.env("KENGER_ENDPOINTS", members).env("KENGER_TOKEN", token);
        }
        Ok(command)
    }

    /// Returns what this machine lacks to run the program.
    pub fn missing(self) -> Option<String> {
        match self {
            Self::Flask | Self::Fastapi | Self::Django => python().err(),
            Self::Java => missing_tool("java"),
            Self::Node => missing_tool("npm"),
            Self::Axum | Self::Shell => None,
        }
    }
}

impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Flask => "flask",
            Self::Fastapi => "fastapi",
            Self::Axum => "axum",
            Self::Java => "java",
            Self::Shell => "shell",
            Self::Django => "django",
            Self::Node => "node",
        })
    }
}

fn missing_tool(name: &str) -> Option<String> {
    let version = Command::new(name).arg("--version").output();
    (!version.is_ok_and(|version| version.status.success())).then(|| format!("no {name}"))
}

/// Writes the Java service with the class of the documentation, and returns its file.
fn java_service(directory: &Path) -> Result<PathBuf, String> {
    let read = |path: &str| {
        let path = repository().join(path);
        std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
    };
    let service = read("jepsen-tests/src/deploys/programs/Service.java")?;
    let class = read("docs/KengerNode.java")?.replace("public class", "class");
    // A Java file begins with all its imports.
    let (imports, rest): (Vec<&str>, Vec<&str>) =
        service.lines().chain(class.lines()).partition(|line| line.starts_with("import "));
    let file = directory.join("Service.java");
    std::fs::write(&file, [imports, rest].concat().join("\n")).map_err(|error| error.to_string())?;
    Ok(file)
}

/// Returns `kenger run … -- PROGRAM`, or the program alone if there is no registry.
fn registered(program: Program, site: &Site<'_>, path: &Path) -> Command {
    if site.registry.is_none() {
        return Command::new(path);
    }
    let mut command = kenger_command();
    command.args([
        "run",
        "--ns",
        program.namespace().as_str(),
        "--host",
        site.host,
        "--port",
        &PORT.to_string(),
    ]);
    command.arg("--").arg(path);
    command
}
