//! Where a machine keeps its settings, secrets and data, and who may read them.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{self, Path, PathBuf};

use kenger_atomic_file::AtomicFile;
use kenger_sdk::Client;
use kenger_types::NamespaceName;
use kengerctl::context::{self, Context, Contexts};
use nix::unistd::Group;

use crate::{CommandError, Result};

/// The name of the machine's context.
pub(crate) const CONTEXT: &str = "local";

/// A process that `init` and `join` set up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Member,
    Gateway,
}

impl Service {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Gateway => "gateway",
        }
    }

    /// Returns its user under systemd. The gateway faces the internet, and must not be able to read the peer secret.
    pub const fn user(self) -> &'static str {
        match self {
            Self::Member => "kenger",
            Self::Gateway => "kenger-gateway",
        }
    }
}

/// Who may read a file, besides its owner.
#[derive(Debug, Clone, Copy)]
pub enum Access {
    Everyone,
    Service(Service),
    Owner,
    /// The group and the mode of the file that is replaced. Nobody, if there is none.
    Unchanged,
}

#[derive(Debug, Clone)]
pub enum Layout {
    /// The system's directories, with a user for each service.
    System,
    /// One private directory, for the foreground mode.
    Directory(PathBuf),
}

impl Layout {
    /// Returns the directory of the foreground mode. The default follows the XDG Base Directory Specification.
    pub fn foreground(directory: Option<&Path>) -> Result<Self> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let state = || variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
        let directory = directory.map(Path::to_owned).or_else(|| Some(state()?.join("kenger")));
        let directory =
            directory.ok_or_else(|| CommandError::Usage("name a directory with --dir".to_owned()))?;

        let directory = path::absolute(&directory).map_err(failed(&directory))?;
        match directory.to_str() {
            Some(_) => Ok(Self::Directory(directory)),
            None => Err(CommandError::Usage(format!("{} is not UTF-8", directory.display()))),
        }
    }

    pub fn is_system(&self) -> bool {
        matches!(self, Self::System)
    }

    fn config(&self, name: &str) -> PathBuf {
        match self {
            Self::System => Path::new(context::SYSTEM_DIRECTORY).join(name),
            Self::Directory(directory) => directory.join(name),
        }
    }

    pub fn settings(&self, service: Service) -> PathBuf {
        self.config(&format!("{}.toml", service.name()))
    }

    pub fn has(&self, service: Service) -> bool {
        self.settings(service).exists()
    }

    /// For a member, this is the admin token in its settings, which no request can revoke.
    pub fn token(&self, service: Service) -> PathBuf {
        self.config(&format!("{}.token", service.name()))
    }

    pub fn admin_token(&self) -> PathBuf {
        self.config("admin.token")
    }

    pub fn peer_secret(&self) -> PathBuf {
        self.config("peer-secret")
    }

    /// Returns the file with the address at which gateways reach this machine's applications.
    pub fn address(&self) -> PathBuf {
        self.config("address")
    }

    /// Has the local address to which NAT forwards a public one.
    pub fn nat(&self, public: std::net::IpAddr) -> PathBuf {
        self.config(&format!("nat-{public}"))
    }

    pub fn firewall(&self) -> PathBuf {
        self.config("firewall.nft")
    }

    pub fn contexts(&self) -> PathBuf {
        self.config(context::FILE_NAME)
    }

    /// Returns a file of `kenger deploy`.
    pub(crate) fn app_file(&self, name: &str) -> PathBuf {
        self.config("apps").join(name)
    }

    pub fn app_token(&self, namespace: &NamespaceName) -> PathBuf {
        self.app_file(&format!("{namespace}.token"))
    }

    /// Under systemd, this is the unit's `StateDirectory`.
    pub fn data(&self, service: Service) -> PathBuf {
        match self {
            Self::System => Path::new("/var/lib").join(service.user()),
            Self::Directory(directory) => directory.join(service.name()),
        }
    }

    /// Under systemd, it is in the unit's `LogsDirectory`.
    pub fn access_log(&self) -> PathBuf {
        match self {
            Self::System => "/var/log/kenger-gateway/access.log".into(),
            Self::Directory(directory) => directory.join("access.log"),
        }
    }

    pub fn backups(&self) -> PathBuf {
        match self {
            Self::System => "/var/backups/kenger".into(),
            Self::Directory(directory) => directory.join("backups"),
        }
    }

    /// Returns how this machine reaches its cluster, if it belongs to one.
    pub fn context(&self) -> Result<Option<Context>> {
        Ok(Contexts::read(&self.contexts())?.all.remove(CONTEXT))
    }

    /// Makes `kengerctl` reach the cluster, with the machine's strongest token.
    pub fn save_context(&self, endpoints: Vec<String>) -> Result<()> {
        let tokens = [self.admin_token(), self.token(Service::Gateway)];
        let mut context = Context::default();
        context.endpoints = endpoints;
        context.token_file = tokens.into_iter().find(|path| path.exists());

        let own = self.contexts();
        let mut contexts = Contexts::read(&own)?;
        contexts.current.get_or_insert_with(|| CONTEXT.to_owned());
        contexts.all.insert(CONTEXT.to_owned(), context);
        self.write(&own, &contexts.to_toml()?, Access::Everyone)
    }

    /// Returns a client with the machine's admin token.
    pub fn admin(&self) -> Result<Client> {
        let usage = |message: &str| Err(CommandError::Usage(message.to_owned()));
        match self.context()? {
            None => usage("this machine is not set up; run `kenger init` or `kenger join` first"),
            Some(_) if !self.admin_token().exists() => usage(
                "this machine has only a gateway; for applications, join again with `kenger invite --role app --ns NAME`",
            ),
            Some(context) => Ok(context.client().build()?),
        }
    }

    /// Keeps other commands of the same name out until the file is dropped.
    pub fn lock(&self, name: &str) -> Result<File> {
        let path = self.config(&format!(".{name}.lock"));
        self.create_parent(&path)?;
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
        let file = file.map_err(failed(&path))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                Err(CommandError::Conflict(format!("another {name} is running on this machine")))
            }
            Err(TryLockError::Error(error)) => Err(failed(&path)(error)),
        }
    }

    /// Replaces a file atomically and durably.
    pub fn write(&self, path: &Path, text: &str, access: Access) -> Result<()> {
        self.create_parent(path)?;
        let write = || {
            let mut file = AtomicFile::create(path)?;
            let temporary = file.as_file();
            match access {
                Access::Everyone => temporary.set_permissions(Permissions::from_mode(0o644))?,
                Access::Service(service) if self.is_system() => {
                    share_with_group(temporary, service.user())?;
                }
                Access::Unchanged if path.exists() => {
                    let old = fs::metadata(path)?;
                    fchown(temporary, None, Some(old.gid()))?;
                    temporary.set_permissions(old.permissions())?;
                }
                // The mode of a temporary file.
                Access::Service(_) | Access::Owner | Access::Unchanged => {}
            }
            file.write_all(text.as_bytes())?;
            file.commit()
        };
        write().map_err(failed(path))
    }

    fn create_parent(&self, path: &Path) -> Result<()> {
        let directory = path.parent().unwrap_or(path);
        if !directory.exists() {
            let mode = if self.is_system() { 0o755 } else { 0o700 };
            let created = fs::DirBuilder::new().recursive(true).mode(mode).create(directory);
            // Whatever the umask is, the services must reach their files.
            let created = created.and_then(|()| fs::set_permissions(directory, Permissions::from_mode(mode)));
            created.map_err(failed(directory))?;
        }
        Ok(())
    }
}

/// Lets a group read a file, and nobody else but its owner.
pub(crate) fn share_with_group(file: &File, group: &str) -> io::Result<()> {
    let group =
        Group::from_name(group)?.ok_or_else(|| io::Error::other(format!("there is no group {group}")))?;
    fchown(file, None, Some(group.gid.as_raw()))?;
    file.set_permissions(Permissions::from_mode(0o640))
}

/// Adds the path to an error.
pub fn failed(path: &Path) -> impl FnOnce(io::Error) -> CommandError {
    move |error| CommandError::Other(format!("{}: {error}", path.display()))
}
