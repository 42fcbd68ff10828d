//! Cells for the reports of clients. Root looks for the report in `sys/readers`, whose holders are those of a rotation.

use serde_json::json;

use super::{Cell, Status, comparable, status};
use crate::audit::Claim;
use crate::fixture::{KV2, Mount, Target};
use crate::http::Request;
use crate::report::Fault;

const MISSING: &Mount = &Mount { name: "missing", ..*KV2 };

impl Cell<'_> {
    pub(super) fn client_report(&mut self) -> Vec<Claim> {
        let (route, secret, instance) = (self.route, self.secret().clone(), self.sender.source.to_bits());
        let client = format!("cell/{instance}");
        let report = |target: &Target, sequence: u64| {
            let request = (route.request)(target, target);
            let mut body = request.body_json().unwrap();
            body["instance"] = json!(format!("{instance:032x}"));
            body["client"] = json!(client);
            body["sequence"] = json!(sequence);
            Request::post(&request.target, &body)
        };
        let response = self.send(&report(&secret, 1));
        if (response.status == 204) != self.credential().is_valid() {
            let fault = if status(&response) == Status::Done { Fault::NotRefused } else { Fault::RefusedThoughAllowed };
            self.fail(fault, String::new());
        }

        let readers = self.root.send(&Request::get(format!("sys/readers/{}/{}", secret.mount.name, secret.path)));
        let is_counted = readers.text().contains(&client) && readers.status == 200;
        let verdict = self.oracle.value_in_some_way(&secret);
        self.check_status(verdict, if is_counted { Status::Done } else { Status::Refused });

        // These also replace the cell's report.
        let absent = [
            (Fault::TellsExistence, report(&secret.missing(), 2)),
            (Fault::TellsMount, report(&Target { mount: MISSING, ..secret }, 3)),
        ];
        for (fault, request) in absent {
            let other = comparable(&self.comparing.send(&self.oracle.caller.login, &request));
            if other != comparable(&response) {
                self.fail(fault, format!("but {request} -> {other}"));
            }
        }
        Vec::new()
    }
}
