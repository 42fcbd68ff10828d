//! Tenants follow the rotations of the cluster's keys, and their destroyed versions stay destroyed after a restore.

use std::fs::{self, File};

use keyward_backup::format::{BackupError, Unpacked};
use keyward_crypto::keyring::row_epoch;
use keyward_model::Table;
use keyward_tests::cluster::{Cluster, SETTLE_MAX};
use keyward_tests::server::{Server, binary};
use keyward_tests::suite;
use serde_json::json;

use super::{Shell, team, word};

const ALL: [usize; 3] = [0, 1, 2];

#[test]
fn rotations_reach_idle_and_suspended_tenants() {
    let mut cluster = Cluster::start(3);
    let mut operator = cluster.client(0);
    let admins = ["shop", "bank"].map(|name| (team(&mut operator, name), name));
    operator.post("sys/tenants/bank/suspend", &json!({})).expect(200);
    let restart = |cluster: &mut Cluster| {
        ALL.into_iter().for_each(|node| cluster.kill(node));
        ALL.into_iter().for_each(|node| cluster.restart(node));
        cluster.settle();
    };
    restart(&mut cluster);

    let (home, address, root) = (cluster.folder().to_owned(), cluster.nodes[0].address.clone(), cluster.root.clone());
    let (shell, as_operator) = (Shell { program: binary(), home: &home, address: &address }, [("VAULT_TOKEN", &*root)]);
    shell.run(&as_operator, "operator rotate", 0);
    shell.run(&as_operator, "operator rotate -root -key-file=node0/data/seal/key", 0);
    let epoch = operator.get("sys/key-status").expect(200).json()["data"]["term"].take();
    let mut backups = 0..;
    suite::wait_for("no row of a tenant has an old epoch", SETTLE_MAX, || {
        let name = format!("{}.snap", backups.next().unwrap());
        shell.run(&as_operator, &format!("operator backup {name}"), 0);
        let (file, unpacked) = (File::open(home.join(&name)).unwrap(), home.join(format!("{name}.unpacked")));
        let backup = Unpacked::new(file, &unpacked, |_| Ok::<_, BackupError>(())).unwrap();
        let rows = backup.store.reader().unwrap().scan(Table::TenantRows, None, 1000).unwrap();
        assert!(!rows.is_empty());
        let is_done = rows.iter().all(|row| json!(row_epoch(&row.body)) == epoch);
        if !is_done {
            suite::rest(SETTLE_MAX / 60);
        }
        is_done.then_some(())
    });

    restart(&mut cluster);
    operator.post("sys/tenants/bank/resume", &json!({})).expect(200);
    for node in ALL {
        for (admin, name) in &admins {
            assert_eq!(word(&mut cluster.client(node).with_token(admin.token())), *name, "node {node}");
        }
    }
}

#[test]
fn a_restore_erases_the_destroyed_versions_of_one_tenant() {
    let home = tempfile::tempdir().unwrap();
    let [old, new] = ["old", "new"].map(|name| Server::durable(&home.path().join(name)));
    let root = old.initialise();
    let mut operator = old.client().with_token(&root);
    let [mut shop, bank] = ["shop", "bank"].map(|name| team(&mut operator, name));
    let shell = Shell { program: binary(), home: home.path(), address: &old.address };
    fs::create_dir(home.path().join("backups")).unwrap();
    shell.run(&[("VAULT_TOKEN", &root)], "operator backup backups/all.snap", 0);
    shop.post("secret/destroy/app", &json!({ "versions": [1] })).expect(204);
    shell.run(&[("VAULT_TOKEN", &root)], "operator backup -only-destructions backups", 0);

    let shell = Shell { address: &new.address, ..shell };
    shell.run(&[], "operator restore -key-file=old/seal/key -apply-destructions backups/all.snap", 0);
    let erased = new.client().with_token(shop.token()).get("secret/data/app").expect(404).json();
    assert_eq!(erased["data"]["metadata"]["destroyed"], true);
    assert_eq!(word(&mut new.client().with_token(bank.token())), "bank");
}
