//! The leases of a tenant that is deleted.

use super::*;
use crate::testing::tenant;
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
    with_engine(async |worker, _| {
        with_leases(worker, "shop").await;
        systems(|systems| systems.down.insert("b"));
        root(worker, "DELETE", "sys/tenants/shop?force=true", Value::Null).await;
        delete_all(worker).await;
        assert_eq!(worker.reader().count(Table::TenantRows).unwrap(), 0);
        assert!(matches!(&accounts()[..], [left] if left.starts_with("db/creds/b/")), "{:?}", accounts());
    });
}
