//! Reads the search and the page numbers of an address, and applies them to lists.

use axum::http::Uri;
use kenger_page::{HealthFilter, List, Search, Searchable};
use serde::de::IntoDeserializer;
use serde::{Deserialize, Deserializer};

use crate::error::HttpError;
use crate::wire::query;

const ROWS_PER_PAGE: usize = 50;

/// The lists of one view. Each has its own pages.
#[derive(Debug, Clone, Copy)]
pub(super) enum Pager {
    Main,
    FoundNodes,
    FoundRoutes,
}

#[derive(Debug, Clone, Deserialize)]
struct Parameters {
    q: Option<String>,
    #[serde(default, deserialize_with = "health")]
    health: Option<HealthFilter>,
    page: Option<usize>,
    node_page: Option<usize>,
    route_page: Option<usize>,
    before: Option<u64>,
}

/// A form sends an empty value for "any".
fn health<'de, D: Deserializer<'de>>(from: D) -> Result<Option<HealthFilter>, D::Error> {
    let text = Option::<String>::deserialize(from)?.filter(|text| !text.is_empty());
    text.map(|text| HealthFilter::deserialize(text.into_deserializer())).transpose()
}

#[derive(Debug, Clone)]
pub(super) struct Selection {
    pub(super) search: Search,
    parameters: Parameters,
}

impl Selection {
    pub(super) fn parse(uri: &Uri) -> Result<Self, HttpError> {
        let parameters: Parameters = query::parse(uri.query())?;
        Ok(Self {
            search: Search::new(parameters.q.as_deref().unwrap_or_default(), parameters.health),
            parameters,
        })
    }

    /// Selects the audit entries with a smaller id.
    pub(super) fn before(&self) -> Option<u64> {
        self.parameters.before
    }

    /// Returns the requested page of the items that the search finds.
    pub(super) fn list<T: Searchable>(&self, all: impl IntoIterator<Item = T>) -> List<T> {
        let found = all.into_iter().filter(|item| item.is_found_by(&self.search));
        self.page(Pager::Main, found.collect(), |item| item)
    }

    /// Returns the items of the requested page, or of the last one.
    pub(super) fn page<T, U>(&self, pager: Pager, found: Vec<T>, convert: impl Fn(T) -> U) -> List<U> {
        let Parameters { page, node_page, route_page, .. } = self.parameters;
        let (page_parameter, requested) = match pager {
            Pager::Main => ("page", page),
            Pager::FoundNodes => ("node_page", node_page),
            Pager::FoundRoutes => ("route_page", route_page),
        };
        let is_paging = page.or(node_page).or(route_page).is_some();
        let is_requested = if is_paging { requested.is_some() } else { self.search.is_active() };

        let total = found.len();
        let pages = total.div_ceil(ROWS_PER_PAGE).max(1);
        let page = requested.unwrap_or(1).clamp(1, pages);
        let items =
            found.into_iter().skip((page - 1) * ROWS_PER_PAGE).take(ROWS_PER_PAGE).map(convert).collect();
        List { items, search: self.search.clone(), is_requested, page_parameter, page, pages, total }
    }
}
