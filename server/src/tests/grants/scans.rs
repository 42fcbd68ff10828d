//! Tests that operations read only the rows they need.

use std::cell::RefCell;

use keyward_core::audit::record::AuditContext;
use keyward_core::pipeline::grants::rows;
use keyward_model::Table;
use keyward_state::Columns;

use super::*;

#[test]
fn an_operation_on_one_grant_opens_no_other_grant_of_its_holder() {
    on_a_node(async |worker, _| {
        let token = reader(worker, "app").await;
        activate(worker, &renewable().to_string()).await;
        let grant = issue(worker, &token, json!({})).await;
        // The holder's first row is not a grant, so every scan of the holder's grants fails.
        let group = rows::holder(&worker.session(&token).unwrap().unwrap()).group().to_vec();
        let facts = RefCell::new(AuditContext::for_server(&worker.app.barrier));
        let written = worker.write(&facts, |draft| {
            let columns = Columns { group: group.clone(), ..Columns::default() };
            Ok(draft.put(Table::Grants, &[0; 32], columns, b"not a grant")?)
        });
        written.await.unwrap();

        assert_eq!(send_request(worker, &token, "GET", &path_of(&grant), "").await.0, 200);
        let (status, renewed) = renew(worker, &token, &grant).await;
        assert_eq!(status, 201, "{renewed}");
        assert_eq!(send_request(worker, &token, "DELETE", &path_of(&renewed), "").await.0, 204);
        for grant in [&grant, &renewed] {
            assert_eq!(send_request(worker, &token, "GET", &path_of(grant), "").await.1["state"], "revoked");
        }
        assert_eq!(send_request(worker, &token, "GET", "grants", "").await.0, 500, "a scan hits the corrupt row");
    });
}

#[test]
fn pagination_skips_request_id_rows() {
    on_a_node(async |worker, _| {
        for n in 0..12 {
            issue(worker, "root", json!({ "jti": format!("id-{n}") })).await;
        }
        let (mut count, mut after) = (0, String::new());
        loop {
            let (_, page) = send_request(worker, "root", "GET", &format!("grants?all=true&limit=4{after}"), "").await;
            count += page["grants"].as_array().unwrap().len();
            let Some(next) = page["next"].as_str() else { break };
            after = format!("&after={next}");
        }
        assert_eq!(count, 12);
    });
}
