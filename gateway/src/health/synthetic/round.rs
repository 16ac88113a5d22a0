//! Visits one page on both versions, compares them, and counts the outcomes.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_judge::{Attempt, PageResponse};
use kenger_types::outcome::Outcome;
use kenger_types::rollout_options::AllowedChange;
use kenger_types::{HealthPath, Reason, reason};
use tokio::time::{Instant, timeout};

use super::assets::{Assets, Batch};
use super::content::{self, Fingerprints};
use super::document::{Document, quoted_urls};
use super::origin::OriginSearch;
use super::pages::{Page, Pages, Source};
use super::reference::Reference;
use super::request::{Check, Reply};
use super::visitor::{FOUND_URL_TIMEOUT, Service, Visitor, location};
use crate::clock::unix_now;
use crate::routing::{ActiveRollout, Side};

/// Once one version has succeeded, the other hangs if it takes this many times as long as the page's slowest success so far.
const HANG_FACTOR: u32 = 10;
/// Added to that time, so that jitter is no hang on a page that takes a millisecond.
const HANG_SLACK: Duration = Duration::from_secs(2);
/// A page with many slow assets gets this many rounds to load them.
const LOADING_ROUNDS_MAX: usize = 5;
/// Parts of the usual paths of login pages, without `-` and `_`.
const LOGIN_PATHS: [&str; 8] =
    ["login", "logon", "signin", "/session", "oauth", "/authorize", "/openid", "/sso"];

/// What decides the pause after a round.
pub(super) struct Load {
    /// The number of assets that the busier version has served.
    pub(super) assets: u32,
    /// How long the round took, unless the page's previous one was quicker. A pause after a single stall would miss the next one.
    pub(super) duration: Duration,
    /// Present after a 429.
    pub(super) retry_after: Option<Duration>,
}

pub(super) struct Round<'a> {
    service: &'a Service,
    active: ActiveRollout,
    index: usize,
    path: HealthPath,
    accept: String,
    source: Source,
    is_configured: bool,
    /// That of the canary, and that of the stable version if it has a reachable node. All lists by version have this order.
    visitors: Vec<Visitor<'a>>,
    /// If present, the stable version gets no request.
    reference: Option<Reference>,
}

/// The page on one version.
struct Visit<'a> {
    visitor: &'a Visitor<'a>,
    reply: Reply,
    document: Document,
    /// The target of a redirect within the site.
    redirect: Option<String>,
    fault: Option<Reason>,
    batch: Batch,
    assets: Option<Result<(), Reason>>,
}

impl<'a> Round<'a> {
    /// Returns `None` while the canary cannot serve, and if the next page must be skipped.
    pub(super) fn new(service: &'a Service, pages: &mut Pages) -> Option<Self> {
        let table = service.table.load();
        let active = table.rollout.as_ref()?;
        // The canary would call the old versions of the other services, because their new ones have no share yet.
        if active.rollout.step == 0 && !active.rollout.with.is_empty() {
            return None;
        }

        table.side_backends(Side::New).next()?;

        let sample = service.table.history.lock();
        pages.set_replays(sample.urls.iter(unix_now()));
        let public = sample.urls.origin.clone();
        for page in
            pages.list.iter_mut().filter(|page| page.rounds == 0 && matches!(page.source, Source::Configured))
        {
            page.reader = sample.pages.reader(page.path.as_str()).cloned().unwrap_or_default();
        }
        drop(sample);

        let index = pages.next()?;
        let source = pages.list[index].source.clone();
        let origin = match &source {
            Source::Configured => pages.list[index].current_origin(public.as_ref()),
            Source::Redirect(root) => pages.list[*root].current_origin(public.as_ref()),
            Source::Replay(url) => (Some(url.origin.clone()), 0),
        };

        let now = pages.now();
        let page = &mut pages.list[index];
        let is_configured = matches!(source, Source::Configured);
        // A difference is confirmed on the node that has shown it.
        let turn = if is_configured { index + page.rounds } else { index };
        let visitor = |side| Visitor::new(service, &table, side, page, &origin, turn);
        let visitors: Vec<_> = [visitor(Side::New)?].into_iter().chain(visitor(Side::Old)).collect();
        let is_off = matches!(source, Source::Replay(_)) && !table.replays(page.path.as_str());
        if is_off || (!is_configured && visitors[0].is_restricted(page.path.as_str())) {
            page.test.skip();
            return None;
        }

        let path = page.path.clone();
        let accept = page.accept().to_owned();
        let reference = page.reference(now).filter(|_| visitors.len() > 1).cloned();
        report(service, active, pages);
        Some(Self {
            service,
            active: ActiveRollout::clone(active),
            index,
            path,
            accept,
            source,
            is_configured,
            visitors,
            reference,
        })
    }

    pub(super) async fn run(self, pages: &mut Pages, assets: &mut [Assets; 2]) -> Load {
        let began = Instant::now();
        let asked = self.asked();
        let counted = asked.iter().filter(|_| self.is_configured);
        let mut attempts: Vec<_> = counted.map(|visitor| self.begin(visitor, "GET")).collect();
        let replies = self.request(&mut pages.list[self.index], &mut attempts).await;
        let mut visits =
            join_all(self.visitors.iter().zip(replies).map(|(visitor, reply)| Visit::new(visitor, reply)))
                .await;
        for version in 0..asked.len() {
            visits[version].fault = self.fault(&visits[version], visits.get(1 - version)).await;
        }
        if let Some(reference) = &self.reference {
            visits[1].fault.clone_from(&reference.fault);
        }
        load_assets(&mut visits, asked.len(), assets, self.is_configured).await;

        // Together, so that the faster version is never a request ahead.
        for (visit, attempt) in visits.iter().zip(attempts) {
            self.count(visit, attempt);
        }

        let now = pages.now();
        let page = &mut pages.list[self.index];
        let duration = page.record_round(began.elapsed(), now);
        let has_origin =
            !self.is_configured || visits.get(1).is_none_or(|stable| stable.tries(&mut page.origin));
        let is_loading =
            visits.iter().any(|visit| visit.batch.is_partial) && page.rounds < LOADING_ROUNDS_MAX;
        if has_origin && !is_loading {
            self.compare(&visits, pages);
            self.follow(&visits, pages);
            self.keep_reference(&visits, &mut pages.list[self.index]);
        }
        report(self.service, &self.active, pages);

        Load {
            duration,
            assets: visits.iter().map(|visit| visit.batch.count as u32).max().unwrap_or_default(),
            retry_after: visits.iter().filter_map(Visit::retry_after).max(),
        }
    }

    fn asked(&self) -> &[Visitor<'a>] {
        if self.reference.is_some() { &self.visitors[..1] } else { &self.visitors }
    }

    fn keep_reference(&self, visits: &[Visit<'_>], page: &mut Page) {
        if !self.is_configured && page.test.is_settled() {
            page.stable.forget();
        } else if let Some(stable) = visits.get(1).filter(|_| self.reference.is_none()) {
            page.stable.add(Reference { reply: stable.reply.clone(), fault: stable.response().fault });
        }
    }

    fn compare(&self, visits: &[Visit<'_>], pages: &mut Pages) {
        let mut responses =
            [0, 1].map(|version| visits.get(version).map_or(PageResponse::NONE, Visit::response));
        if let [canary, stable] = visits
            && canary.reply.has_content()
            && stable.reply.has_content()
        {
            let versions = [canary, stable].map(|visit| (&visit.reply, &visit.document));
            let others = pages.list.iter().filter(|page| page.path != self.path);
            responses[0].change = content::change(versions, others.filter_map(|page| page.fingerprints));
            pages.list[self.index].fingerprints = Some(Fingerprints::new(versions));
        }
        if visits.get(1).is_some_and(Visit::leads_to_login) {
            responses[0].change = Some(reason::no_login_needed());
        }

        let now = pages.now();
        pages.list[self.index].test.record(&responses, &self.active.rollout, &self.active.options, now);
    }

    /// Adds the pages to which this one leads.
    fn follow(&self, visits: &[Visit<'_>], pages: &mut Pages) {
        pages.add_files_named_in(&visits[0].reply.body);
        let Some(root) = self.root() else { return };
        if !std::mem::replace(&mut pages.list[self.index].has_published_links, true) {
            self.publish_links(visits);
        }

        let redirect = |version: usize| visits.get(version)?.redirect.as_deref();
        for version in [0, 1] {
            redirect(version).inspect(|target| pages.add_redirect(root, target, redirect(1 - version)));
        }
    }

    /// Lets reports name the paths that anyone can find on this page. They are not requested.
    fn publish_links(&self, visits: &[Visit<'_>]) {
        let mut targets = vec![self.path.to_string()];
        for Visit { visitor, reply, .. } in visits {
            if !visitor.is_restricted(self.path.as_str()) {
                targets.extend(quoted_urls(&reply.body, &visitor.url).filter_map(|url| visitor.target(&url)));
            }
        }
        targets.iter().for_each(|target| self.service.table.history.lock().names.publish(target));
    }

    /// Returns the index of the configured page that leads here. Nothing says that the redirects of other pages are safe to follow.
    fn root(&self) -> Option<usize> {
        match self.source {
            Source::Configured => Some(self.index),
            Source::Redirect(root) => Some(root),
            Source::Replay(_) => None,
        }
    }

    fn begin(&self, visitor: &Visitor<'_>, method: &str) -> Attempt {
        self.active.begin_check(visitor.side, method, self.path.as_str())
    }

    async fn request(&self, page: &mut Page, attempts: &mut [Attempt]) -> Vec<Reply> {
        let Service { dialer, config, .. } = self.service;
        let mut attempts = attempts.iter_mut();
        let mut checks: Vec<_> = self
            .asked()
            .iter()
            .map(|visitor| visitor.check(&visitor.url, self.path.as_str(), &self.accept, attempts.next()))
            .collect();

        if let [canary, stable] = &mut checks[..] {
            let mut to_canary = pin!(canary.send(dialer, &config.upstream));
            let mut to_stable = pin!(stable.send(dialer, &config.upstream));
            let first = tokio::select! {
                first = &mut to_canary => Some((first, to_stable)),
                first = &mut to_stable => Some((first, to_canary)),
                () = tokio::time::sleep(FOUND_URL_TIMEOUT), if !self.is_configured => None,
            };
            if let Some((first, other)) = first {
                let _ = timeout(self.hang_timeout(page, first), other).await;
            }
        } else {
            let stable =
                self.reference.as_ref().map(|Reference { reply, .. }| (reply.outcome, reply.duration));
            let limit = stable.map_or(Duration::MAX, |stable| self.hang_timeout(page, stable));
            let _ = timeout(limit, checks[0].send(dialer, &config.upstream)).await;
        }

        let recalled = self.reference.iter().map(|reference| reference.reply.clone());
        let replies: Vec<_> = checks.into_iter().map(Check::into_reply).chain(recalled).collect();
        for reply in replies.iter().filter(|reply| reply.outcome == Outcome::Success) {
            page.slowest_success = page.slowest_success.max(reply.duration);
        }
        replies
    }

    /// Returns how long a version has once the other has responded. A quick error says nothing about how long a success takes.
    fn hang_timeout(&self, page: &Page, (outcome, duration): (Outcome, Duration)) -> Duration {
        if outcome != Outcome::Success || self.active.options.allow.contains(&AllowedChange::Latency) {
            return Duration::MAX;
        }
        duration.max(page.slowest_success) * HANG_FACTOR + HANG_SLACK
    }

    /// Returns a failure that the status hides. Both versions are judged alike, so that a flaky page is not held against one.
    async fn fault(&self, visit: &Visit<'_>, other: Option<&Visit<'_>>) -> Option<Reason> {
        let Visit { visitor, reply, document, redirect, .. } = visit;
        if reply.headers.is_marked_failed {
            return Some(reason::marked_failed());
        }
        if document.has_render_error && other.is_some_and(|other| !other.document.has_render_error) {
            return Some(reason::render_error());
        }
        if reply.is_blank() && other.is_some_and(|other| other.reply.has_content()) {
            return Some(reason::empty_body());
        }

        // If both versions redirect alike, the check of the target tells them apart.
        if self.root().is_some()
            && other.is_none_or(|other| other.redirect != *redirect)
            && let Some((url, target)) = visitor.next_hop(&visitor.url, reply)
            && visitor.load(url, target, &self.accept).await.is_none()
        {
            return Some(reason::redirect_loop());
        }
        self.broken_text_rule(reply)
    }

    fn broken_text_rule(&self, reply: &Reply) -> Option<Reason> {
        let is_page = reply.outcome == Outcome::Success && (self.is_configured || reply.headers.is_html);
        self.active.options.texts.iter().find_map(|rule| {
            // Neither a redirect nor a 4xx response satisfies a rule for this very path.
            let has_responded = !reply.has_failed() && !reply.is_throttled();
            let applies = rule.path.as_ref().map_or(is_page, |path| *path == self.path && has_responded);
            let is_found =
                applies.then(|| memchr::memmem::find(&reply.body, rule.text.as_bytes()).is_some())?;
            match (rule.is_forbidden, is_found) {
                (true, true) => Some(reason::text_forbidden(&rule.text)),
                (false, false) => match reply.status {
                    Some(status @ 400..) => Some(reason::status_for_text(status.to_string(), &rule.text)),
                    _ if reply.is_whole => Some(reason::text_missing(&rule.text)),
                    _ => rule.path.is_some().then(|| reason::text_unread(&rule.text)),
                },
                _ => None,
            }
        })
    }

    fn count(&self, visit: &Visit<'_>, attempt: Attempt) {
        let finish = |mut attempt: Attempt, outcome, fault: Option<Reason>| {
            if let Some(fault) = fault {
                attempt.record_fault(fault);
            }
            attempt.finish(outcome, &visit.visitor.endpoint.authority);
        };
        if visit.reply.is_throttled() {
            attempt.dismiss();
        } else {
            finish(attempt, visit.reply.outcome, visit.fault.clone());
        }

        // One outcome for all assets, so that twenty that work do not dilute one that is missing.
        let (status, fault) = match visit.assets.clone() {
            Some(Ok(())) => (200, None),
            Some(Err(fault)) => (500, Some(fault)),
            None => return,
        };
        let mut attempt = self.begin(visit.visitor, "assets of");
        attempt.record_head(status);
        finish(attempt, Outcome::of_status(status), fault);
    }
}

impl<'a> Visit<'a> {
    async fn new(visitor: &'a Visitor<'a>, reply: Reply) -> Self {
        let mut document = Document::default();
        if reply.headers.is_html {
            // A large page takes milliseconds, and this thread also applies the feed.
            let body = reply.body.clone();
            let url = visitor.url.clone();
            document =
                tokio::task::spawn_blocking(move || Document::parse(&body, &url)).await.unwrap_or_default();
        }

        let redirect = location(&visitor.url, &reply)
            .or_else(|| document.redirect.take())
            .and_then(|url| visitor.target(&url));
        Self { visitor, reply, document, redirect, fault: None, batch: Batch::default(), assets: None }
    }

    fn response(&self) -> PageResponse {
        let Reply { outcome, status, duration, .. } = self.reply;
        let fault = self.fault.clone().or_else(|| self.assets.clone()?.err());
        // A 429 for the first asset stands for the page.
        if self.batch.retry_after.is_some() && self.batch.count == 0 {
            return PageResponse { outcome: Outcome::ClientError, status: Some(429), ..PageResponse::NONE };
        }
        PageResponse { outcome, status, duration, fault, change: None }
    }

    /// Tells the search how the stable version has taken its origin. Returns whether this round is one to judge by.
    fn tries(&self, search: &mut OriginSearch) -> bool {
        let Self { visitor, reply, .. } = self;
        let foreign = location(&visitor.url, reply).filter(|url| !visitor.keeps_origin(url));
        let serves = reply.outcome != Outcome::ClientError && foreign.is_none();
        // A redirect to another site, as for single sign-on, is the real response. One to the canonical origin is not.
        let is_known = !self.response().rejects_host() && self.redirect.is_none();
        reply.has_failed() || reply.is_throttled() || search.record(serves, is_known, visitor.origins)
    }

    /// Losing such a redirect holds a rollout even with `--allow redirects`.
    fn leads_to_login(&self) -> bool {
        let target = location(&self.visitor.url, &self.reply)
            .map(|url| url.path().to_lowercase().replace(['-', '_'], ""));
        target.is_some_and(|path| LOGIN_PATHS.iter().any(|part| path.contains(part)))
    }

    fn retry_after(&self) -> Option<Duration> {
        self.reply.is_throttled().then_some(self.reply.headers.retry_after).or(self.batch.retry_after)
    }
}

fn report(service: &Service, active: &ActiveRollout, pages: &mut Pages) {
    pages.name_replays(|pattern| {
        service.table.history.lock().names.conceal(pattern, &active.options.accepted)
    });
    active.report_pages(pages.list.iter().map(|page| &page.test));
}

/// Only the first `asked` versions get requests.
async fn load_assets(visits: &mut [Visit<'_>], asked: usize, assets: &mut [Assets; 2], is_configured: bool) {
    let due = visits[..asked].iter().enumerate().map(|(version, visit)| {
        let visitor = visit.visitor;
        let mut urls = visit.document.assets.clone();
        urls.retain(|(url, _)| {
            is_configured || !visitor.target(url).is_some_and(|target| visitor.is_restricted(&target))
        });
        assets[version].due(visitor, &urls, &assets[1 - version])
    });
    let due: Vec<_> = due.collect();
    let loading = assets
        .iter_mut()
        .zip(&*visits)
        .zip(&due)
        .map(|((assets, visit), urls)| assets.load(visit.visitor, urls));

    for (version, batch) in join_all(loading).await.into_iter().enumerate() {
        let is_comparable =
            visits.get(1 - version).is_some_and(|other| other.reply.outcome == Outcome::Success);
        visits[version].assets =
            assets[version].verdict(visits[version].visitor, &batch, &assets[1 - version], is_comparable);
        visits[version].batch = batch;
    }
}
