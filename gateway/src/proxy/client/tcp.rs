//! A connection of a TCP listener. The node is connected before anything is read, because it may speak first.

use std::net::IpAddr;

use super::tunnel;
use crate::proxy::exchange::{ClientContext, connect_tcp};
use crate::proxy::stream::Stream;

pub(super) async fn serve(client: &mut Stream, context: &ClientContext, peer: IpAddr) {
    if let Ok(mut upstream) = Box::pin(connect_tcp(context, peer)).await {
        tunnel::run(context, client, &mut upstream).await;
    }
}
