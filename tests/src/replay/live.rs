//! Sends steps one at a time, so that the responses of two running servers can be compared.

use std::collections::BTreeMap;

use serde_json::Value;

use super::volatile::Run;
use super::{Step, dig, send};

/// One server's side of a sequence of steps.
pub struct Player {
    address: String,
    run_id: String,
    root: Value,
    variables: BTreeMap<String, Value>,
}

/// A response whose volatile values are replaced.
#[derive(Debug)]
pub struct Answer {
    /// The status.
    pub status: u16,
    /// The body. A captured value appears as `${NAME}`, so that it must be the same object on both servers.
    pub body: Value,
}

impl Player {
    /// Starts a sequence. `run_id` replaces `${RUN}` and must be unique per server.
    pub fn new(address: &str, root: &str, run_id: &str) -> Self {
        let variables = BTreeMap::from([("RUN".to_owned(), Value::from(run_id))]);
        Self { address: address.to_owned(), run_id: run_id.to_owned(), root: root.into(), variables }
    }

    /// Whether the variables that `step` uses have been captured.
    pub fn can_play(&self, step: &Step) -> bool {
        let Step { path, token, body, .. } = step.filled_in(&self.variables);
        ![path, token.unwrap_or_default(), body.unwrap_or_default().to_string()].iter().any(|text| text.contains("${"))
    }

    /// Sends `step`. A variable keeps its value if the response has no text to capture.
    pub fn play(&mut self, step: &Step) -> Answer {
        let step = step.filled_in(&self.variables);
        let (status, mut body, _) = send(&step, &self.address, &self.root);
        for (name, place) in &step.capture {
            if let Some(found) = dig(&body, place).and_then(Value::as_str).filter(|found| !found.is_empty()) {
                self.variables.insert(name.clone(), found.into());
            }
        }
        body.as_object_mut().map(|members| members.remove("request_id"));
        let mut text = body.to_string();
        for (name, value) in self.variables.iter().filter(|(name, _)| *name != "RUN") {
            text = text.replace(value.as_str().unwrap(), &format!("${{{name}}}"));
        }
        Answer { status, body: Run(&self.run_id).normalise(&serde_json::from_str(&text).unwrap(), None) }
    }
}
