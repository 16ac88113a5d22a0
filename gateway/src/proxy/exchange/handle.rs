//! The steps of an HTTP request: dispatch, authentication, buffering, forwarding or a local response, and its end.

use std::future::poll_fn;
use std::mem;
use std::rc::Rc;
use std::task::Poll;

use tokio::time::Instant;

use super::attempt::NoResponse;
use super::client::{After, Client, Http1Client};
use super::context::ClientContext;
use super::forward::send_with_retries;
use super::hold;
use super::request_buffer::Buffering;
use super::request_context::RequestContext;
use super::response_head;
use super::upload::Upload;
use crate::proxy::dispatch::Dispatched;
use crate::proxy::error::ProxyError;
use crate::proxy::frame::{ClientEnd, Frame};
use crate::proxy::message::{Body, LocalResponse, Request, ResponseRules, request_id};
use crate::proxy::stall_timer::StallTimer;
use crate::proxy::stream::Stream;

/// Serves an HTTP/1 request. The client may not have accepted all of the response yet.
pub(crate) async fn handle(context: &ClientContext, stream: &mut Stream, request: &mut Request) -> After {
    let body = mem::take(&mut request.body);
    let mut client = Client::Http1(Http1Client::new(stream, &context.worker.buffers, body));
    let context = RequestContext::begin(context, &context.timer, Instant::now());

    let forwarded = forward(&context, &mut client, request).await;
    let after = conclude(&context, &mut client, request, forwarded);
    let may_send = !client.end().is_complete() || !stream.unused().is_empty();
    after.or_linger(may_send)
}

/// Serves an HTTP/2 request. Returns whether the client has accepted a complete response.
pub(crate) async fn handle_stream(
    context: &ClientContext,
    timer: &StallTimer,
    stream: &mut dyn ClientEnd,
    request: &mut Request,
) -> bool {
    let mut client = Client::Http2(stream);
    let context = RequestContext::begin(context, timer, Instant::now());

    let forwarded = forward(&context, &mut client, request).await;
    let after = conclude(&context, &mut client, request, forwarded);
    !matches!(after, After::Abort) && flush(&context, client.end()).await
}

/// Responds to an HTTP/1 request whose head could not be read.
pub(crate) fn refuse(
    context: &ClientContext,
    stream: &mut Stream,
    error: ProxyError,
    rules: ResponseRules,
    began: Instant,
) -> After {
    let mut client = Http1Client::new(stream, &context.worker.buffers, Body::default());
    let context = RequestContext::begin(context, &context.timer, began);

    let after = respond(&context, &mut client, None, error.into(), rules);
    context.finish(None);
    after
}

/// The same for HTTP/2. Returns whether the client has accepted the response.
pub(crate) async fn refuse_stream(
    context: &ClientContext,
    timer: &StallTimer,
    stream: &mut dyn ClientEnd,
    error: ProxyError,
    rules: ResponseRules,
) -> bool {
    let context = RequestContext::begin(context, timer, Instant::now());

    let after = respond(&context, stream, None, error.into(), rules);
    context.finish(None);
    !matches!(after, After::Abort) && flush(&context, stream).await
}

/// Forwards a request and its response. An error is the response that the client gets instead.
async fn forward(
    context: &RequestContext<'_>,
    client: &mut Client<'_>,
    request: &mut Request,
) -> Result<After, LocalResponse> {
    if context.client.has_request_ids {
        request_id::assign(&mut request.head, &mut context.client.worker.request_ids.borrow_mut());
    }
    let Dispatched { mut destination, logins, is_privileged } = context.dispatch(request)?;
    request.is_privileged = is_privileged;
    for route in &logins {
        Box::pin(context.client.listener.authenticate(request, route)).await?;
        context.timer.record_progress();
    }

    let mut upload = Upload::new(request);
    upload.limit(request, destination.body_max)?;
    let buffering = Buffering::of(request, client, &destination);
    if let Some(buffering) = buffering
        && let Err(why) = Box::pin(buffering.receive(context, client.end(), request, &mut upload)).await
    {
        return without_response(why);
    }

    let mut held = None;
    loop {
        if buffering.is_some() || held.is_some() || destination.edits(request) {
            destination = context.refresh(request)?;
            context.set_destination(&destination);
            upload.limit(request, destination.body_max)?;
        }

        let error =
            match send_with_retries(context, client, request, &mut upload, Rc::clone(&destination)).await {
                Err(NoResponse::Error(error)) => error,
                result => return result.or_else(without_response),
            };
        held = match Box::pin(hold::wait(context, Some(client.end()), held, error)).await {
            Ok(held) => Some(held),
            Err(why) => return without_response(why),
        };
    }
}

fn without_response(why: NoResponse) -> Result<After, LocalResponse> {
    match why {
        NoResponse::ClientGone => Ok(After::Abort),
        NoResponse::Error(error) => Err(error.into()),
    }
}

/// Sends the local response, if there is one, and ends the request.
fn conclude(
    context: &RequestContext<'_>,
    client: &mut Client<'_>,
    request: &mut Request,
    forwarded: Result<After, LocalResponse>,
) -> After {
    let after = forwarded.unwrap_or_else(|response| {
        let mut rules = request.client;
        rules.keeps_connection &= client.skip_body();

        let route = context.destination().and_then(|destination| destination.route.clone());
        let page = route.as_ref().and_then(|route| route.spec.error_page.as_deref());
        respond(context, client.end(), Some(request), response.negotiate(request.received(), page), rules)
    });

    if let Client::Http1(client) = client {
        // The byte relay counts only here.
        context.record.request_bytes.set(client.body.data_bytes());
    }
    context.finish(Some(request));

    let buffers = &context.client.worker.buffers;
    if let Some(edited) = request.set_edited(None) {
        buffers.return_head(edited.into_buffer());
    }
    buffers.return_head(mem::take(&mut request.head).into_buffer());
    after
}

#[cold]
fn respond(
    context: &RequestContext<'_>,
    client: &mut dyn ClientEnd,
    request: Option<&Request>,
    response: LocalResponse,
    mut rules: ResponseRules,
) -> After {
    let worker = &context.client.worker;
    rules.keeps_connection &= !worker.is_stopping.get();
    if let Some(error) = response.error() {
        context.count_error(error);
        rules.keeps_connection &= !error.closes_connection();
    }

    let mut text = worker.buffers.take_head();
    text.clear();
    let (head, body) = response.write(rules, &mut text);
    response_head::edit(context, request, None, head.status, &mut text);

    let now = Instant::now();
    context.timer.record_progress_at(now);
    context.count_response(head.status, now);
    context.record.response_bytes.set(body.len() as u64);

    let sent = client.send_head(&head, &mut text, Frame::last(body));
    worker.buffers.return_head(text);
    if sent.is_ok() { After::complete(rules.keeps_connection) } else { After::Abort }
}

async fn flush(context: &RequestContext<'_>, client: &mut dyn ClientEnd) -> bool {
    let flushed = poll_fn(|cx| match client.poll_flush(cx, context.timer) {
        Poll::Ready(flushed) => Poll::Ready(flushed.is_ok()),
        Poll::Pending => context.timer.poll_stalled(context.client_timeout(), cx).map(|()| false),
    });
    flushed.await
}
