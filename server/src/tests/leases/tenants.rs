//! The leases of a tenant that is suspended or deleted.

use keyward_core::runtime::tenants::unload_idle;

use super::*;
use crate::sys::tenants::scheduler::Scheduler;
use crate::testing::tenant;
use crate::tests::tenant_features::until;
use crate::tests::tenants::delete_all;

/// Creates a tenant with one lease of each of the systems `a` and `b`.
async fn with_leases(worker: &Rc<Worker>, name: &str) {
    let (tenant, admin) = tenant(worker, name).await;
    assert_eq!(send(&tenant, &admin, "POST", "sys/mounts/db", json!({ "type": "kv" })).await.0, 204);
    let mut mount = Mount::clone(tenant.tables().unwrap().mounts.get("db/").unwrap());
    mount.kind = ENGINE.kind.into();
    write(&tenant, |draft| mounts::put(draft, &mount)).await;
    issue(&tenant, &admin, "a").await;
    issue(&tenant, &admin, "b").await;
}

#[test]
fn a_tenant_stays_until_its_leases_are_revoked() {
    with_engine(async |worker, clock| {
        let other = issue(worker, "root", "a").await;
        with_leases(worker, "shop").await;
        systems(|systems| systems.down.insert("b"));
        root(worker, "DELETE", "sys/tenants/shop", Value::Null).await;
        delete_all(worker).await;
        let waiting = root(worker, "GET", "sys/tenants/shop", Value::Null).await;
        assert_eq!(waiting["data"]["deletion_waits_for"], "the revocation of 1 leases");
        assert_eq!(accounts().len(), 2);

        systems(|systems| systems.down.clear());
        clock.advance(600);
        delete_all(worker).await;
        assert_eq!(send(worker, "root", "GET", "sys/tenants/shop", Value::Null).await.0, 404);
        assert_eq!(accounts(), [other]);
    });
}

#[test]
fn a_forced_deletion_revokes_what_it_can() {
    with_engine(async |worker, clock| {
        with_leases(worker, "shop").await;
        systems(|systems| systems.down.insert("b"));
        root(worker, "DELETE", "sys/tenants/shop?force=exposes", Value::Null).await;
        for attempts in 1..=3 {
            root(worker, "GET", "sys/tenants/shop", Value::Null).await;
            delete_all(worker).await;
            assert_eq!(calls("b"), attempts);
            clock.advance(5);
        }
        assert_eq!(worker.reader().count(Table::TenantRows).unwrap(), 0);
        assert!(matches!(&accounts()[..], [left] if left.starts_with("db/creds/b/")), "{:?}", accounts());
    });
}

#[test]
fn a_forced_deletion_calls_a_system_that_is_back_before_its_backoff_ends() {
    with_engine(async |worker, clock| {
        with_leases(worker, "shop").await;
        systems(|systems| systems.down.insert("b"));
        root(worker, "DELETE", "sys/tenants/shop", Value::Null).await;
        for _ in 0..4 {
            clock.advance(60);
            delete_all(worker).await;
        }

        systems(|systems| systems.down.clear());
        let forced = root(worker, "DELETE", "sys/tenants/shop?force=true", Value::Null).await;
        assert!(forced["warnings"].to_string().contains("any that cannot be revoked is dropped"), "{forced}");
        delete_all(worker).await;
        assert_eq!((worker.reader().count(Table::TenantRows).unwrap(), accounts().len()), (0, 0));
    });
}

/// The sum of all series of a gauge.
async fn gauge(worker: &Rc<Worker>, name: &str) -> u64 {
    let request = Rc::new(crate::testing::request(worker, "root", "GET", "sys/metrics?format=prometheus", ""));
    let response = keyward_core::pipeline::pep::enforce(worker, &request).await.unwrap();
    let text = String::from_utf8(response.body(request.id)).unwrap();
    let series = text.lines().filter(|line| line.split(['{', ' ']).next() == Some(name));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
fn the_operator_revokes_the_leases_of_a_suspended_tenant_and_sees_what_is_left() {
    with_engine(async |worker, clock| {
        let other = issue(worker, "root", "a").await;
        with_leases(worker, "shop").await;
        let path = "sys/tenants/shop/revoke-leases";
        assert!(refused(worker, "POST", path, Value::Null).await.contains("suspend it first"));
        root(worker, "POST", "sys/tenants/shop/suspend", Value::Null).await;
        systems(|systems| systems.down.insert("b"));
        root(worker, "POST", path, Value::Null).await;
        let mut scheduler = Scheduler::default();
        let mut has_left = async |count: u64| {
            scheduler.turn(worker).unwrap();
            let tenant = root(worker, "GET", "sys/tenants/shop", Value::Null).await;
            tenant["data"]["leases"] == json!({ "active": 0, "revoking": count })
        };
        until("one lease is left", async || has_left(1).await).await;
        clock.advance(1000);
        until("the alert sees it", async || gauge(worker, "keyward_lease_revoking_oldest_seconds").await >= 1000).await;
        assert_eq!(gauge(worker, "keyward_tenants_suspended").await, 1);

        systems(|systems| systems.down.clear());
        clock.advance(1000);
        until("none is left", async || has_left(0).await).await;
        assert_eq!(accounts(), [other]);
    });
}

#[test]
fn gauges_include_an_idle_tenant_without_loading_it_again() {
    with_engine(async |worker, clock| {
        issue(worker, "root", "a").await;
        with_leases(worker, "shop").await;
        for _ in 0..2 {
            clock.advance(301);
            unload_idle(worker).await.unwrap();
            assert!(worker.app.loaded_tenants().is_empty());
            until("all are counted", async || gauge(worker, "keyward_leases_active").await == 3).await;
        }
        assert!(worker.app.loaded_tenants().is_empty());
        root(worker, "DELETE", "sys/tenants/shop", Value::Null).await;
        delete_all(worker).await;
        until("the tenant is gone", async || gauge(worker, "keyward_leases_active").await == 1).await;
    });
}
