//! The tarball: `bin` and `share` in one directory, to be unpacked into `/usr/local`.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::{IS_AMD64, Stage, file_stem, output};

/// Returns the path of the tarball.
pub(super) fn build(stage: &Stage, dist: &Path) -> Result<PathBuf, String> {
    let name = file_stem();
    let tarball = dist.join(format!("{name}.tar.xz"));

    let mut tar = Command::new("tar");
    tar.args(["--create", "--xz", "--sort=name", "--owner=0", "--group=0", "--mode=u=rwX,go=rX"]);
    // The filter for x86 branches makes the program compress better. `pb` and `lc` suit instructions that are not aligned.
    tar.env("XZ_OPT", if IS_AMD64 { "--x86 --lzma2=preset=9e,pb=0,lc=4" } else { "--lzma2=preset=9e" });
    // `S` leaves the targets of symbolic links unchanged.
    tar.arg(format!("--transform=s,^,{name}/,S"));
    // Only Debian's zsh knows `vendor-completions`, and only below `/usr`.
    tar.arg("--transform=s,zsh/vendor-completions,zsh/site-functions,");
    output(tar.arg("--file").arg(&tarball).arg("--directory").arg(&stage.prefix).args(["bin", "share"]))?;
    Ok(tarball)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::io::{self, Read};

    use super::*;
    use crate::dist::{Purpose, budget, megabytes};

    #[test]
    #[ignore = "needs xz, and compresses for seconds"]
    fn a_tarball_beyond_its_budget_is_delivered() {
        let directory = tempfile::tempdir().unwrap();
        let prefix = directory.path().join("release");
        fs::create_dir_all(prefix.join("bin")).unwrap();
        fs::create_dir_all(prefix.join("share")).unwrap();
        let stage = Stage { directory: directory.path().into(), prefix, purpose: Purpose::Release };
        let mut incompressible = File::open("/dev/urandom").unwrap().take(15_100_000);
        io::copy(&mut incompressible, &mut File::create(stage.program()).unwrap()).unwrap();

        let tarball = build(&stage, directory.path()).unwrap();

        assert!(budget::TARBALL.warning(megabytes(&tarball).unwrap()).is_some());
        let listing = output(Command::new("tar").args(["--list", "--file"]).arg(&tarball)).unwrap();
        assert!(listing.contains(&format!("{}/bin/kenger\n", file_stem())), "{listing}");
    }
}
