//! Runs the commands of `docs/compose.md`. `compose_tutorial.sh` supplies the images and the other machines.

use std::fs;
use std::process::Command;

use crate::compose::{MAIN_FILE, free_ports};
use crate::image;

const PAGE: &str = include_str!("../../../docs/compose.md");
/// The page's ports on loopback, and the variables that change them.
const PORTS: [(u16, Option<&str>); 6] = [
    (5000, Some("KENGER_MEMBER_1_PORT")),
    (5100, Some("KENGER_MEMBER_2_PORT")),
    (5200, Some("KENGER_MEMBER_3_PORT")),
    (18080, Some("KENGER_GATEWAY_PORT")),
    (8081, Some("KENGER_ADMIN_PORT")),
    (8080, None),
];

#[test]
fn the_commands_of_the_tutorial_work() {
    let Some(_) = image() else { return };
    let name = format!("kenger-test-{}-tutorial", std::process::id());
    let directory = tempfile::tempdir().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-c", include_str!("compose_tutorial.sh")]).current_dir(&directory);
    shell.env("NAME", &name).env("KENGER_IMAGE", &name).env("no_proxy", "*");
    shell.env_remove("KENGER_TOKEN").env_remove("KENGER_PEER_SECRET");

    let blocks = PAGE.split("```sh\n").skip(1).map(|block| block.split_once("```").unwrap().0);
    // `set -e` ignores a failure before `&&`.
    let mut commands = blocks.collect::<String>().replace(" &&\n", "\n").replace(" && get", "; get");
    commands = commands.replace("kenger:local", &name);
    for ((default, variable), port) in PORTS.into_iter().zip(free_ports()) {
        commands = commands.replace(&format!("127.0.0.1:{default}"), &format!("127.0.0.1:{port}"));
        shell.envs(variable.map(|variable| (variable, port.to_string())));
    }
    fs::write(directory.path().join("page.sh"), commands).unwrap();
    fs::write(directory.path().join(MAIN_FILE), include_str!("../../../docker-compose.yml")).unwrap();

    let output = shell.output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    println!("{printed}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success());

    let versions: Vec<_> = printed.lines().filter_map(|line| Some(line.split_once("shop v")?.1)).collect();
    assert_eq!(versions, ["1", "2", "2", "2", "2", "2"]);
}
