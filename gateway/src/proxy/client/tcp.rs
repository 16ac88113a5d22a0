//! A connection of a TCP listener. The node is connected before anything is read, because it may speak first.

use super::tunnel;
use crate::proxy::exchange::{ClientContext, connect_tcp};
use crate::proxy::stream::Stream;

pub(super) async fn serve(client: &mut Stream, context: &ClientContext) {
    if let Ok((mut upstream, _turn)) = Box::pin(connect_tcp(context, context.forwarded.peer.address)).await {
        tunnel::run(context, client, &mut upstream, None).await;
    }
}
