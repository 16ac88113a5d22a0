//! The tarball: `bin` and `share` in one directory, to be unpacked into `/usr/local`.

use std::path::Path;
use std::process::Command;

use super::{IS_AMD64, Stage, file_stem, megabytes, output};

const MEGABYTES_MAX: f64 = 15.0;

pub(super) fn build(stage: &Stage, dist: &Path) -> Result<(), String> {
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

    let size = megabytes(&tarball)?;
    if IS_AMD64 && size > MEGABYTES_MAX {
        return Err(format!("{} has {size:.1} MB; the limit is {MEGABYTES_MAX} MB", tarball.display()));
    }
    Ok(())
}
