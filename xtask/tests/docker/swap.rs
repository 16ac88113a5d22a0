//! Two containers swap their addresses while a client requests one of them.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::compose::{MAIN_FILE, Project};
use crate::{PEER_SECRET, TOKEN, image};

const SWAPS: usize = 6;

/// Requests the page until `stop` is closed, and returns the different pages that it got.
async fn read_pages(client: reqwest::Client, page: String, stop: oneshot::Sender<()>) -> BTreeSet<String> {
    let mut pages = BTreeSet::new();
    while !stop.is_closed() {
        if let Ok(response) = client.get(&page).send().await.and_then(reqwest::Response::error_for_status) {
            pages.extend(response.text().await);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    pages
}

// The Compose commands block this thread, so the client needs another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_request_for_the_blog_gets_the_admin_site() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "swap");
    project.set_secrets(TOKEN, PEER_SECRET);
    project.set_files(&[MAIN_FILE, "xtask/tests/docker/swap.yml"]);
    project.compose(&["up", "--detach", "--no-build", "member-1", "member-2", "member-3", "gateway"]);
    project.compose(&["up", "--detach", "blog-sidecar", "admin-sidecar"]);
    let mut order = ["blog", "admin"];
    for site in order {
        project.compose(&["up", "--detach", site]);
    }
    let page = format!("{}hostname", project.gateway_url());
    project.wait_for(&page).await;

    for swap in 0..SWAPS {
        let address = project.exec("blog", "hostname -i");
        let (stop, running) = oneshot::channel();
        let reader = read_pages(project.client().clone(), page.clone(), stop);

        // The engine gives out the lowest free address. In the later swaps, no request shows the gateway the end of the blog.
        order.reverse();
        let restart_first = || {
            project.compose(&["stop", "blog", "admin"]);
            project.compose(&["start", order[0]]);
        };
        let is_idle = swap >= SWAPS / 2;
        if is_idle {
            restart_first();
        }
        let reader = tokio::spawn(reader);
        if !is_idle {
            restart_first();
        }
        project.compose(&["start", order[1]]);

        project.wait_for(&page).await;
        assert_eq!(project.exec("admin", "hostname -i"), address);
        drop(running);
        let mut pages = reader.await.unwrap();
        pages.insert(project.client().get(&page).send().await.unwrap().text().await.unwrap());
        assert_eq!(Vec::from_iter(pages), ["blog\n"], "swap {swap}");
    }
}
