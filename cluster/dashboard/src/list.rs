//! What all lists share: the heading with its search, the table, and paging.

use maud::{Markup, html};

use crate::language::Language;
use crate::model::List;
use crate::search::{HealthFilter, Search};

/// The header of a table's column.
#[derive(Clone, Copy)]
pub(crate) struct Column {
    title: &'static str,
    class: Option<&'static str>,
}

impl Column {
    pub(crate) fn new(title: &'static str) -> Self {
        Self { title, class: None }
    }

    /// `n` aligns a column to the right, and `minor` hides it on a phone. Its cells need the same classes.
    pub(crate) fn class(self, class: &'static str) -> Self {
        Self { class: Some(class), ..self }
    }

    /// Returns the column with the buttons of a row.
    pub(crate) fn actions(language: Language) -> Self {
        Self::new(language.of("Actions", "操作")).class("n")
    }
}

/// Shows a table, unless it has no rows. Each row is a `tr` element.
pub(crate) fn table(columns: impl IntoIterator<Item = Column>, rows: impl Iterator<Item = Markup>) -> Markup {
    let mut rows = rows.peekable();
    html! { @if rows.peek().is_some() { div.wide { table {
        thead { tr { @for column in columns {
            th scope="col" class=[column.class] { (column.title) }
        } } }
        tbody { @for row in rows { (row) } }
    } } } }
}

/// The heading of a list that has its own search.
pub(crate) struct Listing<'a, T> {
    pub(crate) language: Language,
    pub(crate) title: &'static str,
    /// Names what the search looks at.
    pub(crate) search_hint: &'static str,
    /// A further field of the search.
    pub(crate) filter: Option<Markup>,
    /// The link that adds an item.
    pub(crate) add: Option<Markup>,
    pub(crate) list: &'a List<T>,
}

impl<T> Listing<'_, T> {
    pub(crate) fn render(
        &self,
        columns: impl IntoIterator<Item = Column>,
        row: impl Fn(&T) -> Markup,
    ) -> Markup {
        let language = self.language;
        let heading = html! {
            h2 { (self.title) }
            (search_form(language, None, &self.list.search, self.search_hint, self.filter.as_ref()))
            @if let Some(add) = &self.add { p.actions { (add) } }
        };
        paged(language, &heading, self.list, columns, row)
    }
}

/// Shows one page of a list. `page.js` scrolls to a requested list.
pub(crate) fn paged<T>(
    language: Language,
    heading: &Markup,
    list: &List<T>,
    columns: impl IntoIterator<Item = Column>,
    row: impl Fn(&T) -> Markup,
) -> Markup {
    html! {
        div.heading data-requested[list.is_requested] { (heading) }
        (table(columns, list.items.iter().map(row)))
        (pages(language, list))
    }
}

/// `path`: the page with the results, if it is not the current one.
pub(crate) fn search_form(
    language: Language,
    path: Option<&str>,
    search: &Search,
    hint: &str,
    filter: Option<&Markup>,
) -> Markup {
    html! {
        form.search role="search" method="get" action=[path] {
            input type="search" name="q" value=(search.text()) aria-label=(hint) placeholder=(hint);
            @if let Some(filter) = filter { (filter) }
            " " button type="submit" { (language.of("Search", "搜索")) }
        }
    }
}

pub(crate) fn health_filter(language: Language, search: &Search) -> Markup {
    html! { select name="health" aria-label=(language.of("Health", "健康状况")) {
        option value="" { (language.of("any health", "全部状况")) }
        @for filter in HealthFilter::ALL {
            option value=(filter.value()) selected[search.health == Some(filter)] { (filter.title(language)) }
        }
    } }
}

/// Links to the neighboring pages of a list, if it has several.
fn pages<T>(language: Language, list: &List<T>) -> Markup {
    let List { page, pages, total, .. } = *list;
    let link = |page: usize| list.search.link_with(list.page_parameter, &page.to_string());
    html! {
        @if total == 0 {
            p.empty {
                @if list.search.is_active() { (language.of("Nothing matches the search.", "没有匹配的结果。")) }
                @else { (language.of("There are none yet.", "暂无。")) }
            }
        }
        @if pages > 1 {
            nav.pages aria-label=(language.of("Pages", "分页")) {
                @if page > 1 { a rel="prev" href=(link(page - 1)) { (language.of("Previous", "上一页")) } " " }
                (say!(language, "Page {page} of {pages}, {total} in total", "第 {page}/{pages} 页，共 {total} 个"))
                @if page < pages { " " a rel="next" href=(link(page + 1)) { (language.of("Next", "下一页")) } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(items: &[&'static str], search: &str) -> String {
        let list = List::example(items.to_vec(), search);
        let listing = Listing {
            language: Language::English,
            title: "Names",
            search_hint: "Name",
            filter: None,
            add: None,
            list: &list,
        };
        let columns = [Column::new("Name"), Column::actions(Language::English)];
        listing.render(columns, |name| html! { tr { td { (name) } } }).into_string()
    }

    #[test]
    fn a_list_has_a_heading_a_search_and_a_table_with_column_headers() {
        let html = render(&["web"], "<w>");
        assert!(html.contains("<h2>Names</h2>") && html.contains(r#"value="&lt;w&gt;""#), "{html}");
        assert!(
            html.contains(r#"<th scope="col">Name</th><th scope="col" class="n">Actions</th>"#),
            "{html}"
        );
        assert!(html.contains("<tbody><tr><td>web</td></tr></tbody>"), "{html}");
    }

    #[test]
    fn an_empty_list_says_why_and_has_no_table() {
        for (search, text) in [("", "There are none yet."), ("x", "Nothing matches the search.")] {
            let html = render(&[], search);
            assert!(html.contains(text) && !html.contains("<table>"), "{html}");
        }
    }

    #[test]
    fn the_search_field_fits_each_hint() {
        // Of a wide system font, and of the padding with the browser's button that clears the field.
        const CHAR_PX: usize = 8;
        const PADDING_PX: usize = 40;
        const REM_PX: usize = 16;

        let (_, rule) = include_str!("page.css").split_once(".search input { width: ").unwrap();
        let width_rem: usize = rule.split_once("rem").unwrap().0.parse().unwrap();
        for hint in crate::tests::read_literals("src", "search_hint: ") {
            assert!(hint.chars().count() * CHAR_PX + PADDING_PX <= width_rem * REM_PX, "{hint}");
        }
    }
}
