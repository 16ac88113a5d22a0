//! Measures the program's machine code.

use std::path::Path;
use std::process::Command;

use super::output;

pub(super) fn megabytes(program: &Path) -> Result<f64, String> {
    megabytes_in_listing(&output(Command::new("size").arg("--format=sysv").arg(program))?)
}

fn megabytes_in_listing(listing: &str) -> Result<f64, String> {
    // Profile-guided optimization adds sections such as `.text.hot`.
    let sections = listing.lines().filter(|line| line.starts_with(".text"));
    let bytes: u64 = sections.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum();
    if bytes == 0 {
        return Err("`size` lists no .text section in the program".to_owned());
    }
    Ok(bytes as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_sections_with_code_count_even_beyond_the_budget() {
        let listing = "section size addr\n.rodata 9000000 64\n.text 20000000 128\n.text.hot 500000 256\n";
        assert_eq!(megabytes_in_listing(listing), Ok(20.5));
        assert_eq!(megabytes_in_listing(&format!("{listing}.text.unlikely 30000000 512\n")), Ok(50.5));
    }

    #[test]
    fn a_listing_without_code_is_rejected() {
        assert!(megabytes_in_listing("section size addr\n").is_err());
    }
}
