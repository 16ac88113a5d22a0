//! English pages and their Chinese translations have the same sections, code blocks and tables, in the same order.

use std::collections::BTreeSet;

use crate::tidy::Report;
use crate::tidy::source::{File, Tree};

/// Folder of the translations of the pages in `docs/`.
const CHINESE_DOCS: &str = "docs/zh-CN/";

/// A part of a page that the translation must have, too.
#[derive(Debug, PartialEq, Eq)]
enum Block {
    /// With its level.
    Heading(usize),
    /// With the code, because commands are the same in every language; comments are left out.
    Code(Vec<String>),
    /// A row of a table, with the code in its first cell, such as a flag or the names of a setting.
    Row(BTreeSet<String>),
}

pub(super) fn both_languages_have_the_same_structure(tree: &Tree, report: &mut Report) {
    for chinese in &tree.files {
        let english = match chinese.path.strip_prefix(CHINESE_DOCS) {
            Some(page) => format!("docs/{page}"),
            None if chinese.path.ends_with(".zh-CN.md") => chinese.path.replace(".zh-CN.md", ".md"),
            None => continue,
        };
        match tree.get(&english) {
            Some(english) => compare(english, chinese, report),
            None => report.find(chinese, 1, "readme", format!("translates {english}, which does not exist")),
        }
    }
}

fn compare(english: &File, chinese: &File, report: &mut Report) {
    let (ours, theirs) = (blocks(english), blocks(chinese));
    for ((line, block), (their_line, their_block)) in ours.iter().zip(&theirs) {
        if block != their_block {
            let message = format!("differs from {}:{line} in structure or code", english.path);
            report.find(chinese, *their_line, "readme", message);
            return;
        }
    }
    if let Some((line, _)) = ours.get(theirs.len()) {
        report.find(english, *line, "readme", format!("is missing in {}", chinese.path));
    } else if let Some((line, _)) = theirs.get(ours.len()) {
        report.find(chinese, *line, "readme", format!("is missing in {}", english.path));
    }
}

/// Returns the blocks of a Markdown file with their line numbers.
fn blocks(file: &File) -> Vec<(usize, Block)> {
    let mut blocks: Vec<(usize, Block)> = Vec::new();
    let mut in_code = false;
    for (number, line) in file.text.lines().enumerate().map(|(index, line)| (index + 1, line)) {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
            if in_code {
                blocks.push((number, Block::Code(Vec::new())));
            }
        } else if in_code {
            if let Some((_, Block::Code(code))) = blocks.last_mut() {
                code.extend(without_comment(line));
            }
        } else if line.starts_with('|') {
            blocks.push((number, Block::Row(names(line))));
        } else {
            let level = line.chars().take_while(|&char| char == '#').count();
            if level > 0 && line[level..].starts_with(' ') {
                blocks.push((number, Block::Heading(level)));
            }
        }
    }
    blocks
}

/// Returns the code spans in the first cell of a row. A translation may reorder or repeat them.
fn names(row: &str) -> BTreeSet<String> {
    let first_cell = row.split_once(" |").map_or(row, |(cell, _)| cell);
    first_cell.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Removes a comment at the end of the line. Returns `None` if nothing else is there.
fn without_comment(line: &str) -> Option<String> {
    let code = match line.find("# ") {
        Some(0) => "",
        Some(at) if line[..at].ends_with(' ') => &line[..at],
        _ => line,
    };
    Some(code.trim_end().to_owned()).filter(|code| !code.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::rules::broken;

    fn compare(english: &str, chinese: &str) -> Vec<String> {
        let files = [("README.md", english), ("README.zh-CN.md", chinese)];
        broken(both_languages_have_the_same_structure, &files)
    }

    #[test]
    fn pages_in_docs_are_compared_with_their_translations() {
        let files = [("docs/api.md", "# A\n"), ("docs/zh-CN/api.md", "## 甲\n"), ("docs/zh-CN/old.md", "")];
        let found = broken(both_languages_have_the_same_structure, &files);
        assert_eq!(found, ["docs/zh-CN/api.md:1: readme", "docs/zh-CN/old.md:1: readme"]);
    }

    #[test]
    fn translated_words_are_allowed() {
        let english = "# A\ntext\n```sh\nrun  # now\n# later\n```\n| a |\n|---|\n| b |\n## B\n";
        let chinese = "# 甲\n文\n```sh\nrun  # 现在\n```\n| 甲 |\n|---|\n| 乙 |\n## 乙\n";
        assert!(compare(english, chinese).is_empty());
    }

    #[test]
    fn a_missing_section_code_or_row_is_found() {
        assert_eq!(compare("# A\n## B\n", "# A\n"), ["README.md:2: readme"]);
        assert_eq!(compare("# A\n", "# A\n## B\n"), ["README.zh-CN.md:2: readme"]);
        assert_eq!(compare("```\na\n```\n", "```\nb\n```\n"), ["README.zh-CN.md:1: readme"]);
        assert_eq!(compare("| a |\n| b |\n", "| a |\n"), ["README.md:2: readme"]);
    }

    #[test]
    fn a_row_must_name_the_same_flags() {
        let english = "| flag | use |\n| `-y`, `--yes` | as in `rm` |\n";
        assert!(compare(english, "| 参数 | 用途 |\n| `--yes`、`-y` | 跳过确认 |\n").is_empty());
        for stale in ["`--yes`", "`-y`、`--force`"] {
            let chinese = format!("| 参数 | 用途 |\n| {stale} | 跳过确认 |\n");
            assert_eq!(compare(english, &chinese), ["README.zh-CN.md:2: readme"]);
        }
    }
}
