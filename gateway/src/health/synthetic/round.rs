//! Visits one page on both versions, compares them, and counts the outcomes.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use kenger_judge::Attempt;
use kenger_types::outcome::Outcome;
use kenger_types::rollout_options::AllowedChange;
use kenger_types::{HealthPath, Reason, reason};
use tokio::time::{Instant, timeout};

use super::assets::{Assets, Batch};
use super::document::Document;
use super::pages::{Difference, Findings, Page, Pages};
use super::request::{Check, Reply};
use super::visitor::{FOUND_URL_TIMEOUT, Service, Visitor, location};
use crate::routing::{ActiveRollout, Side};

/// Once one version has succeeded, the other hangs if it takes this many times as long as the page's slowest success so far.
const HANG_FACTOR: u32 = 10;
/// Added to that time, so that jitter is no hang on a page that takes a millisecond.
const HANG_SLACK: Duration = Duration::from_secs(2);
/// A page gets more rounds if the canary takes this many times as long as the stable version, plus the slack.
const SLOW_FACTOR: u32 = 2;
const SLOW_SLACK: Duration = Duration::from_millis(200);
/// If only the canary returns 429 in more consecutive rounds of a page, slowing down does not help, and they count as 4xx.
const THROTTLED_ROUNDS_MAX: usize = 3;
/// A page that was found rests this many times as long as its round has delayed the others.
const REST_FACTOR: u32 = 20;
/// It rests at least this long if it fails on both versions, because each request may alert someone.
const FAILING_REST: Duration = Duration::from_secs(15);
/// After this many changes, each `Host` was tried, and the public one is in use again. A redirect to another site that
/// persists is then the real response, as with single sign-on.
const HOST_CHANGES_MAX: usize = 4;

/// What decides the pause after a round.
pub(super) struct Load {
    /// The number of assets that the busier version has served.
    pub(super) assets: u32,
    /// Present after a 429.
    pub(super) retry_after: Option<Duration>,
}

pub(super) struct Round<'a> {
    service: &'a Service,
    active: ActiveRollout,
    index: usize,
    path: HealthPath,
    is_configured: bool,
    /// That of the canary, and that of the stable version if it has a reachable node. All lists by version have this order.
    visitors: Vec<Visitor<'a>>,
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

        let index = pages.next()?;
        let Page { path, root, rounds, .. } = &pages.list[index];
        let visitor =
            |side| Visitor::new(service, &table, side, path, pages.list[*root].host, index + rounds);
        let visitors: Vec<_> = [visitor(Side::New)?].into_iter().chain(visitor(Side::Old)).collect();
        // Its route may have been restricted since the page was found.
        if *root != index && visitors[0].is_restricted(path.as_str()) {
            pages.record(index, &Findings { rest: FAILING_REST, ..Findings::default() });
            return None;
        }

        active.set_unvisited(pages.unvisited());
        Some(Self {
            service,
            active: ActiveRollout::clone(active),
            index,
            path: path.clone(),
            is_configured: *root == index,
            visitors,
        })
    }

    pub(super) async fn run(self, pages: &mut Pages, assets: &mut [Assets; 2]) -> Load {
        let began = Instant::now();
        let page = &mut pages.list[self.index];
        let mut attempts: Vec<_> = self.visitors.iter().map(|visitor| self.begin(visitor, "GET")).collect();
        let replies = self.request(page, &mut attempts).await;
        let mut visits =
            join_all(self.visitors.iter().zip(replies).map(|(visitor, reply)| Visit::new(visitor, reply)))
                .await;
        for version in 0..visits.len() {
            visits[version].fault = self.fault(&visits[version], visits.get(1 - version)).await;
        }
        if !self.is_configured {
            visits.iter_mut().for_each(Visit::skip_restricted_assets);
        }
        load_assets(&mut visits, assets).await;

        let is_throttled_alone = visits[0].is_throttled() && !visits.get(1).is_some_and(Visit::is_throttled);
        page.throttled_rounds = if is_throttled_alone { page.throttled_rounds + 1 } else { 0 };
        let counts_429 = page.throttled_rounds > THROTTLED_ROUNDS_MAX;
        // Together, so that the faster version is never a request ahead.
        for (visit, attempt) in visits.iter().zip(attempts) {
            self.count(visit, attempt, counts_429);
        }

        let retry_after = visits.iter().filter_map(Visit::retry_after).max();
        let rest = began.elapsed().saturating_add(retry_after.unwrap_or_default()).min(FOUND_URL_TIMEOUT)
            * REST_FACTOR;
        let mut findings = findings(&visits, rest);
        if self.is_configured && rejects_host(&visits, page.host_changes) {
            page.host_changes += 1;
            page.host = page.host.next();
            findings.is_partial = true;
        }
        if self.active.options.accepted.contains(&format!("GET {}", self.path)) {
            findings.difference.take_if(|difference| *difference == Difference::Changed);
        }
        pages.record(self.index, &findings);
        self.active.set_unvisited(pages.unvisited());

        Load {
            assets: visits.iter().map(|visit| visit.batch.count as u32).max().unwrap_or_default(),
            retry_after,
        }
    }

    fn begin(&self, visitor: &Visitor<'_>, method: &str) -> Attempt {
        self.active.begin_check(visitor.side, method, self.path.as_str())
    }

    /// A configured path may be an API, which would render HTML only for the checks.
    fn accept(&self) -> &'static str {
        if self.is_configured { "*/*" } else { "text/html,*/*;q=0.8" }
    }

    async fn request(&self, page: &mut Page, attempts: &mut [Attempt]) -> Vec<Reply> {
        let Service { dialer, config, .. } = self.service;
        let pairs = self.visitors.iter().zip(attempts);
        let mut checks: Vec<_> = pairs
            .map(|(visitor, attempt)| visitor.check(self.path.as_str(), self.accept(), Some(attempt)))
            .collect();

        if let [canary, stable] = &mut checks[..] {
            let mut to_canary = pin!(canary.send(dialer, &config.upstream));
            let mut to_stable = pin!(stable.send(dialer, &config.upstream));
            let first = tokio::select! {
                first = &mut to_canary => Some((first, to_stable)),
                first = &mut to_stable => Some((first, to_canary)),
                () = tokio::time::sleep(FOUND_URL_TIMEOUT), if !self.is_configured => None,
            };
            match first {
                Some(((Outcome::Success, duration), other))
                    if !self.active.options.allow.contains(&AllowedChange::Latency) =>
                {
                    let _ =
                        timeout(duration.max(page.slowest_success) * HANG_FACTOR + HANG_SLACK, other).await;
                }
                // A quick error says nothing about how long a success takes.
                Some((_, other)) => _ = other.await,
                None => {}
            }
        } else {
            checks[0].send(dialer, &config.upstream).await;
        }

        let replies: Vec<_> = checks.into_iter().map(Check::into_reply).collect();
        for reply in replies.iter().filter(|reply| reply.outcome == Outcome::Success) {
            page.slowest_success = page.slowest_success.max(reply.duration);
        }
        replies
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
        if other.is_none_or(|other| other.redirect != *redirect)
            && let Some((url, target)) = visitor.next_hop(&visitor.url, reply)
            && visitor.load(url, target, self.accept()).await.is_none()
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

    fn count(&self, visit: &Visit<'_>, attempt: Attempt, counts_429: bool) {
        let finish = |mut attempt: Attempt, outcome, fault: Option<Reason>| {
            if let Some(fault) = fault {
                attempt.record_fault(fault);
            }
            attempt.finish(outcome, &visit.visitor.endpoint.authority);
        };
        if visit.reply.is_throttled() && !counts_429 {
            attempt.dismiss();
        } else {
            finish(attempt, visit.reply.outcome, visit.fault.clone());
        }

        // One outcome for all assets, so that twenty that work do not dilute one that is missing.
        let (status, fault) = match visit.assets.clone() {
            Some(Ok(())) => (200, None),
            Some(Err(fault)) => (500, Some(fault)),
            None if counts_429 && visit.batch.retry_after.is_some() => (429, None),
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

        let redirect = location(&visitor.url, &reply).and_then(|url| visitor.target(&url));
        Self { visitor, reply, document, redirect, fault: None, batch: Batch::default(), assets: None }
    }

    fn skip_restricted_assets(&mut self) {
        let visitor = self.visitor;
        self.document
            .assets
            .retain(|(url, _)| !visitor.target(url).is_some_and(|target| visitor.is_restricted(&target)));
    }

    fn has_failed(&self) -> bool {
        self.reply.has_failed() || self.fault.is_some() || matches!(self.assets, Some(Err(_)))
    }

    /// Returns whether 429 was the response to the page, or to the first of its assets.
    fn is_throttled(&self) -> bool {
        self.retry_after().is_some() && self.batch.count == 0
    }

    fn retry_after(&self) -> Option<Duration> {
        self.reply.is_throttled().then_some(self.reply.headers.retry_after).or(self.batch.retry_after)
    }
}

async fn load_assets(visits: &mut [Visit<'_>], assets: &mut [Assets; 2]) {
    let due = visits.iter().enumerate().map(|(version, visit)| {
        assets[version].due(visit.visitor, &visit.document.assets, &assets[1 - version])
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
        visits[version].assets = assets[version].verdict(&batch, &assets[1 - version], is_comparable);
        visits[version].batch = batch;
    }
}

fn findings(visits: &[Visit<'_>], rest: Duration) -> Findings {
    let mut findings = Findings { rest, ..Findings::default() };
    for (version, Visit { visitor, document, redirect, batch, .. }) in visits.iter().enumerate() {
        let links = document.links.iter().filter_map(|url| visitor.target(url)).chain(redirect.clone());
        findings.links[version] = links.filter(|target| !visitor.is_restricted(target)).collect();
        findings.redirects[version] = redirect.is_some();
        findings.is_partial |= batch.is_partial || visits[version].is_throttled();
    }

    let [canary, stable] = visits else { return findings };
    if stable.has_failed() && canary.has_failed() {
        findings.rest = rest.max(FAILING_REST);
    } else if canary.has_failed() {
        findings.difference = Some(Difference::Fails);
    } else if matches!(stable.reply.outcome, Outcome::Success | Outcome::Redirect) {
        let is_slow = canary.reply.duration > stable.reply.duration * SLOW_FACTOR + SLOW_SLACK;
        let is_throttled = canary.is_throttled() && !stable.is_throttled();
        let has_changed = canary.reply.outcome != stable.reply.outcome || is_slow || is_throttled;
        findings.difference = has_changed.then_some(Difference::Changed);
    }
    findings
}

/// Django responds with 400 to a host outside of `ALLOWED_HOSTS`. Others redirect to their canonical origin.
fn rejects_host(visits: &[Visit<'_>], host_changes: usize) -> bool {
    let [canary, Visit { visitor, reply, .. }] = visits else { return false };
    let stable_rejects = (reply.outcome == Outcome::ClientError && !reply.is_throttled())
        || location(&visitor.url, reply).is_some_and(|url| {
            !visitor.keeps_origin(&url) && (host_changes < HOST_CHANGES_MAX || visitor.target(&url).is_some())
        });
    matches!(canary.reply.status, Some(400 | 421))
        || (stable_rejects && canary.reply.outcome != Outcome::Success)
}
