//! The entries of the configuration store.

use kenger_types::text::bytes;
use maud::{Markup, html};
use serde_json::Value;

use crate::format::ago;
use crate::link::dialog_link;
use crate::list::{Column, Listing};
use crate::model::{List, ListedConfig, Viewer};
use crate::search::{Search, Searchable};

/// JSON stays compact if indenting would add more, as it does with deep nesting.
const INDENTATION_MAX_BYTES: usize = 128 << 10;

/// Lists no values, because they may be secrets, and dashboards are shown on shared screens.
pub(crate) fn entries(viewer: &Viewer, entries: &List<ListedConfig>) -> Markup {
    let language = viewer.language;
    let add = viewer.may_edit.then(|| dialog_link(language.of("Add an entry", "添加配置项"), "config", &[]));
    let listing = Listing {
        language,
        title: language.of("Entries", "配置项"),
        search_hint: language.of("Key or description", "键或说明"),
        filter: None,
        add,
        list: entries,
    };

    let columns = [
        Column::new(language.of("Key", "键")),
        Column::new(language.of("Type", "类型")).class("minor"),
        Column::new(language.of("Size", "大小")).class("n minor"),
        Column::new(language.of("Description", "说明")).class("minor"),
        Column::new(language.of("Changed", "变更时间")),
        Column::actions(language),
    ];
    listing.render(columns, |entry| row(viewer, entry))
}

impl Searchable for ListedConfig {
    fn is_found_by(&self, search: &Search) -> bool {
        search.finds(&self.key) || search.finds(&self.description)
    }
}

fn row(viewer: &Viewer, entry: &ListedConfig) -> Markup {
    let language = viewer.language;
    let key = [("name", entry.key.as_str())];

    html! { tr id=(format!("key-{}", entry.key)) {
        td.name { code { (entry.key) } @if entry.is_secret { " " span.badge { (language.of("secret", "敏感")) } } }
        td.minor { span.badge { (entry.value_type.to_string()) } }
        td.n.minor { (bytes(entry.bytes)) }
        td.minor.name { (entry.description) }
        td { (ago(viewer, entry.updated_at)) }
        td.actions {
            @if entry.may_edit {
                (dialog_link(language.of("Edit", "编辑"), "config", &key))
                (dialog_link(language.of("Delete", "删除"), "delete-config", &key))
            } @else { (dialog_link(language.of("Show", "查看"), "config", &key)) }
        }
    } }
}

/// Returns a value as people edit it: a string without quotes, and anything else as indented JSON.
pub(crate) fn value_text(value: &Value, is_string: bool) -> String {
    if let Some(text) = value.as_str().filter(|_| is_string) {
        return text.to_owned();
    }

    let compact = value.to_string();
    let mut buffer = vec![0; compact.len() + INDENTATION_MAX_BYTES.min(compact.len() * 16)];
    let mut free = &mut buffer[..];
    let unused = serde_json::to_writer_pretty(&mut free, value).ok().map(|()| free.len());
    unused.map_or(compact, |unused| String::from_utf8_lossy(&buffer[..buffer.len() - unused]).into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_is_indented_unless_that_inflates_it() {
        assert_eq!(value_text(&json!({"a": [1]}), false), "{\n  \"a\": [\n    1\n  ]\n}");
        let deep = (0..60).fold(json!(vec![0; 10_000]), |inner, _| json!([inner]));
        assert_eq!(value_text(&deep, false), deep.to_string());
    }
}
