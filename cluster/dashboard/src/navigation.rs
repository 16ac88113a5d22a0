//! The sections of the dashboard.

use maud::{Markup, html};

use crate::language::Language;
use crate::model::Viewer;

/// An entry of the navigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Overview,
    Services,
    Rollouts,
    Routes,
    Config,
    Cluster,
    Tokens,
    History,
}

impl Tab {
    pub const ALL: [Self; 8] = [
        Self::Overview,
        Self::Services,
        Self::Rollouts,
        Self::Routes,
        Self::Config,
        Self::Cluster,
        Self::Tokens,
        Self::History,
    ];

    pub const fn path(self) -> &'static str {
        match self {
            Self::Overview => "/ui/",
            Self::Services => "/ui/services",
            Self::Rollouts => "/ui/rollouts",
            Self::Routes => "/ui/routes",
            Self::Config => "/ui/config",
            Self::Cluster => "/ui/cluster",
            Self::Tokens => "/ui/tokens",
            Self::History => "/ui/history",
        }
    }

    pub(crate) fn title(self, language: Language) -> &'static str {
        match self {
            Self::Overview => language.of("Overview", "概览"),
            Self::Services => language.of("Services", "服务"),
            Self::Rollouts => language.of("Rollouts", "灰度发布"),
            Self::Routes => language.of("Routes and certificates", "路由与证书"),
            Self::Config => language.of("Configuration", "配置"),
            Self::Cluster => language.of("Cluster", "集群"),
            Self::Tokens => language.of("Tokens", "令牌"),
            Self::History => language.of("History", "变更历史"),
        }
    }

    fn is_open_to(self, viewer: &Viewer) -> bool {
        match self {
            Self::Config => viewer.may_read_config,
            Self::Tokens => viewer.is_cluster_admin,
            _ => true,
        }
    }

    /// Returns the outline of the icon, as an SVG path in a square of 16 units.
    fn icon(self) -> &'static str {
        match self {
            Self::Overview => "M2 2h5v7H2zM10 2h4v3h-4zM10 8h4v6h-4zM2 12h5v2H2z",
            Self::Services => "M8 1.5 14 5v6l-6 3.5L2 11V5zM2 5l6 3.5L14 5M8 8.5v6",
            Self::Rollouts => "M1.5 14h4v-4h4V6h4V2",
            Self::Routes => "M1.5 8H6l3-4h5M6 8l3 4h5M12 2l2 2-2 2M12 10l2 2-2 2",
            Self::Config => "M2 4h12M2 8h12M2 12h12M5 2.5v3M11 6.5v3M7 10.5v3",
            Self::Cluster => "M6 2h4v4H6zM1.5 10h4v4h-4zM10.5 10h4v4h-4zM7 6l-3 4M9 6l3 4M5.5 12h5",
            Self::Tokens => "M8 8a3 3 0 1 0-6 0 3 3 0 0 0 6 0h6v3M11.5 8v2",
            Self::History => "M14 8A6 6 0 1 0 2 8a6 6 0 0 0 12 0M8 4.5V8l2.5 1.5",
        }
    }
}

/// Links to the sections that the viewer may open.
pub(crate) fn navigation(viewer: &Viewer, current: Tab) -> Markup {
    html! { nav.tabs aria-label=(viewer.language.of("Sections", "导航")) {
        @for tab in Tab::ALL.into_iter().filter(|tab| tab.is_open_to(viewer)) {
            a href=(tab.path()) aria-current=[(tab == current).then_some("page")] {
                svg viewBox="0 0 16 16" aria-hidden="true" { path d=(tab.icon()) {} }
                (tab.title(viewer.language))
            }
        }
    } }
}
