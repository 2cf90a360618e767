//! Members at new addresses, which either the configurations or the members themselves name.

use quorate_process::task;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::simulated;
use quorate_tests::wait::eventually;
use std::fs;

/// Runs `quorate` with the words of `line`, and returns whether it has succeeded and what it has printed.
pub(super) async fn run(endpoints: &[String], line: &str) -> (bool, String) {
    let mut command = Cluster::quorate();
    command.env("QUORATE_ENDPOINTS", endpoints.join(","));
    command.args(line.split(' '));
    let output = task::spawn_blocking(move || command.output()).await;
    let output = output.unwrap().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.success(), said.unwrap())
}

/// Repeats a command until it succeeds.
pub(super) async fn succeeds(endpoints: &[String], line: &str) {
    let attempt = || async { run(endpoints, line).await.0.then_some(()) };
    eventually(line, attempt).await;
}

pub(super) async fn works(endpoints: &[String]) {
    succeeds(endpoints, "cluster status --all").await;
}

/// Writes a configuration for member `id` in which the `moved` members have new peer addresses.
fn configure(cluster: &Cluster, id: u32, moved: &[(u32, &String)]) {
    cluster.write_config(id, |config| {
        let quoted = |address: &str| format!("{address:?}");
        moved.iter().fold(config, |config, (id, new)| {
            config.replace(&quoted(cluster.peer_address(*id)), &quoted(new))
        })
    });
}

#[simulated]
async fn later_members_all_move_to_the_addresses_in_their_files() {
    let mut cluster = Cluster::start(Setup::default());
    works(&cluster.endpoints()).await;
    for old in 1..=3 {
        let new = cluster.join_member(&[1, 2, 3]);
        succeeds(&cluster.endpoints(), &format!("member replace {old} {new}")).await;
        assert_eq!(cluster.ended(old).await.code, Some(0));
    }
    let addresses = cluster.more_addresses::<3>().map(|[peer, _]| peer);
    let moved = Vec::from_iter((4..).zip(&addresses));
    (4..=6).for_each(|id| cluster.kill(id));
    for id in 4..=6 {
        configure(&cluster, id, &moved);
        cluster.start_member(id);
    }
    works(&cluster.endpoints()[3..]).await;
    cluster.finish().await;
}

#[simulated]
async fn a_founder_is_restored_at_a_new_address_while_the_others_keep_running() {
    let mut cluster = Cluster::start(Setup::default());
    works(&cluster.endpoints()).await;
    cluster.kill(3);
    let refused = format!("(last attempt to connect: {}: ", cluster.peer_address(3));
    eventually("the status quotes the error of the dial", || async {
        let (_, said) = run(&cluster.endpoints(), "cluster status --json").await;
        said.contains(&refused).then_some(())
    })
    .await;

    let [[third, _], [second, _]] = cluster.more_addresses();
    // The file of member 2 does not have the new address of member 3.
    for (id, address) in [(3, &third), (2, &second)] {
        if cluster.runs(id) {
            cluster.kill(id);
        }
        fs::remove_dir_all(cluster.data(id)).unwrap();
        configure(&cluster, id, &[(id, address)]);
        let restored = cluster.restore(id);
        assert!(restored.status.success(), "{restored:?}");
        cluster.start_member(id);
        works(&cluster.endpoints()).await;
    }
    cluster.finish().await;
}

#[simulated]
async fn a_restore_names_the_old_address_of_a_peer_that_has_moved() {
    let mut cluster = Cluster::start(Setup::default());
    works(&cluster.endpoints()).await;
    let [[first, _], [second, _]] = cluster.more_addresses();
    let moved = [(1, &first), (2, &second)];
    (1..=3).for_each(|id| cluster.kill(id));
    for id in [1, 2] {
        configure(&cluster, id, &moved);
        cluster.start_member(id);
    }
    cluster.leader().await;
    fs::remove_dir_all(cluster.data(3)).unwrap();
    let said = String::from_utf8(cluster.restore(3).stderr).unwrap();
    assert!(
        said.contains("has moved") && said.contains(cluster.peer_address(1)),
        "{said}"
    );
    configure(&cluster, 3, &moved);
    let restored = cluster.restore(3);
    assert!(restored.status.success(), "{restored:?}");
}
