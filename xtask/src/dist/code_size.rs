//! Limits the program's machine code. Build time grows with it, but is too noisy to check.

use std::path::Path;
use std::process::Command;

use super::output;

/// About 10% above the size of a release build in `docs/benchmarks.md`.
const MEGABYTES_MAX: f64 = 42.0;

/// Returns the megabytes of machine code in `program`, unless they exceed the limit.
pub(super) fn check(program: &Path) -> Result<f64, String> {
    check_listing(&output(Command::new("size").arg("--format=sysv").arg(program))?)
}

fn check_listing(listing: &str) -> Result<f64, String> {
    // Profile-guided optimization adds sections such as `.text.hot`.
    let sections = listing.lines().filter(|line| line.starts_with(".text"));
    let bytes: u64 = sections.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum();
    if bytes == 0 {
        return Err("`size` lists no .text section in the program".to_owned());
    }

    let megabytes = bytes as f64 / 1e6;
    if megabytes > MEGABYTES_MAX {
        return Err(format!(
            "the program has {megabytes:.1} MB of machine code; the limit is {MEGABYTES_MAX} MB (see \"Code size\" in xtask/README.md)"
        ));
    }
    Ok(megabytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sections_with_code_count_against_the_limit() {
        let listing = "section size addr\n.rodata 9000000 64\n.text 20000000 128\n.text.hot 500000 256\n";
        assert_eq!(check_listing(listing), Ok(20.5));

        let error = check_listing(&format!("{listing}.text.unlikely 30000000 512\n")).unwrap_err();
        assert!(error.contains("50.5 MB"), "{error}");
    }

    #[test]
    fn a_listing_without_code_is_rejected() {
        assert!(check_listing("section size addr\n").is_err());
    }
}
