//! Tests the secrets of `docker-compose.yml`: generated, given, and the public defaults of its earlier versions.

use crate::compose::{MAIN_FILE, MEMBERS, Project, docker};
use crate::image;
use crate::ledger::Ledger;

const PUBLIC_TOKEN: &str = "change-me";

fn read(project: &Project, service: &str, file: &str) -> String {
    project.compose(&["exec", "-T", service, "cat", file]).trim().to_owned()
}

fn pin(project: &Project) -> String {
    read(project, "member-1", "/var/lib/kenger/pin")
}

fn peer_secret(project: &Project) -> String {
    read(project, "member-1", "/run/kenger/peer-secret")
}

/// Returns the status of a request that the roles `gateway` and `register` may not send.
async fn admin_status(project: &Project, token: &str) -> u16 {
    let url = format!("{}/api/config/list", project.member_url(MEMBERS[0]));
    project.client().get(url).bearer_auth(token).send().await.unwrap().status().as_u16()
}

/// Replaces all containers, and checks that the members have only one peer secret, which opens the CA.
async fn recreate(project: &Project) {
    project.compose(&["down"]);
    project.up().await;
    let status = project.compose(&["exec", "-T", "member-1", "sh", "-c", "kengerctl tls status 2>&1"]);
    assert!(!status.contains("peer secret"), "{status}");
}

#[tokio::test]
async fn secrets_are_generated_once_and_given_ones_replace_them() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "generated");
    project.up().await;
    let token = project.token();
    let secret = peer_secret(&project);
    let first_pin = pin(&project);
    assert!(token.len() == 64 && secret.len() == 64 && token != secret);
    assert_eq!(admin_status(&project, &token).await, 200);
    assert_eq!(admin_status(&project, PUBLIC_TOKEN).await, 403);
    let demo = format!("kengerctl --token {PUBLIC_TOKEN} node weight demo demo-v2:7000 10");
    project.compose(&["exec", "-T", "member-1", "sh", "-c", &demo]);
    let nodes = project.compose(&["exec", "-T", "member-1", "kengerctl", "node", "list"]);
    assert!(nodes.contains("demo-v1:7000"), "{nodes}");

    for service in ["gateway", "demo-v1", "demo-v2"] {
        let visible =
            project.compose(&["exec", "-T", service, "sh", "-c", "env; cat /run/kenger/* /etc/kenger/*"]);
        assert!(!visible.contains(&secret) && !visible.contains(&token), "{service}");
        assert_eq!(admin_status(&project, &read(&project, service, "/run/kenger/token")).await, 403);
    }

    project.set_secrets("", "too short");
    let output = project.run_compose(&["run", "--rm", "-T", "secrets"]);
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("16 to 4096 bytes"));

    project.set_secrets("", "");
    recreate(&project).await;
    assert_eq!([project.token(), peer_secret(&project)], [token.as_str(), secret.as_str()]);

    let given = ["given-$token'", r#"a given "secret" with $HOME and \n"#];
    project.set_secrets(given[0], given[1]);
    project.up().await;
    assert_eq!(admin_status(&project, given[0]).await, 200);
    assert_eq!(admin_status(&project, &token).await, 401);
    assert_eq!(admin_status(&project, PUBLIC_TOKEN).await, 401);

    project.set_secrets("", "");
    recreate(&project).await;
    assert_eq!([project.token(), peer_secret(&project)], given);
    assert_eq!(pin(&project), first_pin);
}

#[tokio::test]
async fn volumes_with_the_public_defaults_keep_data_and_pin_and_get_a_secret_token() {
    let Some(image) = image() else { return };
    let mut project = Project::new(&image, "upgraded");
    project.set_files(&["xtask/tests/docker/public-defaults.yml"]);
    project.compose(&["up", "--detach"]);
    project.set_files(&[MAIN_FILE]);
    project.wait_until_members_are_ready(&MEMBERS).await;
    let mut ledger = Ledger::new(&project, PUBLIC_TOKEN);
    ledger.write(5, &MEMBERS).await;
    let first_pin = pin(&project);

    project.up().await;
    assert_eq!(admin_status(&project, PUBLIC_TOKEN).await, 403);
    ledger.set_token(project.token());
    ledger.check_on(&MEMBERS).await;
    recreate(&project).await;
    ledger.check_on(&MEMBERS).await;
    assert_eq!(pin(&project), first_pin);
    assert_eq!(peer_secret(&project).len(), 64);
}

#[test]
fn no_secret_is_lost_and_only_old_data_gets_the_public_peer_secret() {
    let Some(image) = image() else { return };
    let script = include_str!("secrets.sh");
    docker(&["run", "--rm", "--network=none", "--tmpfs=/members", "--entrypoint=sh", &image, "-exc", script]);
}
