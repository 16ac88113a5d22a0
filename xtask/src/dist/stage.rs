//! Lays out the files that the Debian package and the tarball share, as they are installed below a prefix such as `/usr`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Purpose, at, empty_directory, licenses, output};

/// Each shell, and the path of a command's completions before and after the command's name.
const COMPLETIONS: [(&str, &str, &str); 3] = [
    ("bash", "share/bash-completion/completions/", ""),
    ("zsh", "share/zsh/vendor-completions/_", ""),
    ("fish", "share/fish/vendor_completions.d/", ".fish"),
];

/// The staged files.
pub(super) struct Stage {
    /// Takes the place of the target directory for cargo-deb.
    pub(super) directory: PathBuf,
    /// Contains `bin` and `share`.
    pub(super) prefix: PathBuf,
    pub(super) purpose: Purpose,
}

impl Stage {
    /// Stages `program`, which must run on this machine: it writes its own completions and man pages.
    pub(super) fn new(root: &Path, target: &Path, program: &Path, purpose: Purpose) -> Result<Self, String> {
        if !program.is_file() {
            return Err(format!("{} does not exist; build it first", program.display()));
        }
        let directory = target.join("dist-stage");
        empty_directory(&directory)?;

        let stage = Self { prefix: directory.join("release"), directory, purpose };
        stage.add_programs(program)?;
        stage.add_completions()?;
        stage.add_man_pages()?;
        stage.add_documents(root)?;
        Ok(stage)
    }

    pub(super) fn program(&self) -> PathBuf {
        self.prefix.join("bin/kenger")
    }

    fn add_programs(&self, program: &Path) -> Result<(), String> {
        let link = self.create_directory("bin")?.join("kengerctl");
        // The symbols would take the tarball beyond its budget.
        output(Command::new("strip").args(["--strip-all", "-o"]).arg(self.program()).arg(program))?;
        symlink("kenger", &link).map_err(at(&link))
    }

    fn add_completions(&self) -> Result<(), String> {
        for (name, subcommand) in [("kenger", Some("ctl")), ("kengerctl", None)] {
            for (shell, before, after) in COMPLETIONS {
                let mut program = Command::new(self.prefix.join("bin").join(name));
                let script = output(program.env_clear().args(subcommand).args(["completions", shell]))?;
                self.write(&format!("{before}{name}{after}"), script)?;
            }
        }
        Ok(())
    }

    fn add_man_pages(&self) -> Result<(), String> {
        let directory = self.create_directory("share/man/man1")?;
        output(Command::new(self.program()).env_clear().arg("man-pages").arg(&directory))?;
        compress(&directory)
    }

    fn add_documents(&self, root: &Path) -> Result<(), String> {
        let read = |path: &Path| fs::read(path).map_err(at(path));
        for license in ["LICENSE-APACHE", "LICENSE-MIT"] {
            self.write(&format!("share/doc/kenger/{license}"), read(&root.join(license))?)?;
        }
        compress(&self.write("share/doc/kenger/THIRD-PARTY-LICENSES", licenses::of_dependencies(root)?)?)?;
        compress(&self.write("share/doc/kenger/changelog", read(&root.join("CHANGELOG.md"))?)?)?;

        for file in fs::read_dir(root.join("docs/monitoring")).into_iter().flatten().flatten() {
            self.write(&format!("share/kenger/{}", file.file_name().display()), read(&file.path())?)?;
        }
        Ok(())
    }

    fn create_directory(&self, name: &str) -> Result<PathBuf, String> {
        let directory = self.prefix.join(name);
        fs::create_dir_all(&directory).map_err(at(&directory))?;
        Ok(directory)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Result<PathBuf, String> {
        let path = self.prefix.join(name);
        let created = path.parent().map_or(Ok(()), fs::create_dir_all);
        created.and_then(|()| fs::write(&path, content)).map_err(at(&path))?;
        Ok(path)
    }
}

/// Compresses a file, or each file of a directory, as the Debian Policy asks for (12.1, 12.3).
fn compress(path: &Path) -> Result<(), String> {
    output(Command::new("gzip").args(["--best", "--no-name", "--recursive"]).arg(path)).map(drop)
}
