//! Keeps `docs/settings.md` in agreement with the settings.

use crate::settings::gateway::Gateway;
use crate::settings::member::Member;
use crate::settings::program::settings;
use crate::settings::reader::setting::Setting;
use crate::settings::run::Run;

/// Returns the headings and rows that the page must have.
fn expected() -> Vec<String> {
    let mut lines = Vec::new();
    let programs =
        [("serve", settings::<Member>()), ("gateway", settings::<Gateway>()), ("run", settings::<Run>())];
    for (title, settings) in programs {
        lines.push(format!("## `kenger {title}`"));
        for (index, setting) in settings.iter().enumerate() {
            if index == 0 || settings[index - 1].group != setting.group {
                lines.push(format!("### {}", setting.group));
            }
            lines.push(row(setting));
        }
    }
    lines
}

fn row(setting: &Setting) -> String {
    let Setting { key, variable, default, help, is_reloaded, .. } = setting;
    let flag = key.replace('_', "-");
    let default = default.as_deref().unwrap_or("–");
    let mark = if *is_reloaded { " ↻" } else { "" };
    format!("| `{key}`<br>`--{flag}`<br>`{variable}` | {default} | {help}{mark} |")
}

#[test]
fn the_reference_page_has_all_settings() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/docs/settings.md")).unwrap();
    let is_compared =
        |line: &&str| line.starts_with("## `kenger") || line.starts_with("### ") || line.contains("<br>");
    let mut lines = page.lines().filter(is_compared);
    for expected in expected() {
        assert_eq!(
            lines.next(),
            Some(expected.as_str()),
            "docs/settings.md: the right side is what the program says"
        );
    }
    assert_eq!(lines.next(), None, "docs/settings.md has a line too much");
}
