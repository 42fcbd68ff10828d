//! The wildcards and headers of routes.

/// A wildcard or a header.
#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    /// Its name.
    pub name: &'static str,
    /// Its description.
    pub description: &'static str,
    /// Its values.
    pub kind: ParameterType,
    /// Whether a request must have this header.
    pub is_required: bool,
}

/// The values of a [`Parameter`].
#[derive(Clone, Copy, Debug)]
pub enum ParameterType {
    /// Any text.
    Text,
    /// A text in this format of OpenAPI, such as `uuid` or `password`.
    Formatted(&'static str),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A whole number from the first to the second, if there is one.
    Number(u64, Option<u64>),
}

impl Parameter {
    /// Presents a grant.
    pub const GRANT: Self = Self::text("Keyward-Grant", "The handle of a grant, which loses one use.")
        .of_type(ParameterType::Formatted("password"));
    /// Goes with [`Self::GRANT`].
    pub const WORKFLOW_RUN: Self = Self::text("Keyward-Workflow-Run", "The `workflow_run_id` of the grant.");
    /// Goes with [`Self::GRANT`].
    pub const WORKFLOW_NODE: Self = Self::text("Keyward-Workflow-Node", "The `node_id` of the grant.");
    /// Asks for a stale read.
    pub const CONSISTENCY: Self = Self::text("X-Keyward-Consistency", "Lets a node answer from its own state.")
        .of_type(ParameterType::OneOf(&["stale"]));
    /// Goes with [`Self::CONSISTENCY`].
    pub const MAX_AGE: Self =
        Self::text("X-Keyward-Max-Age-Ms", "The oldest state that a stale read accepts; by default 10000.")
            .of_type(ParameterType::Number(0, None));
    /// Continues a stream of events.
    pub const LAST_EVENT_ID: Self = Self::text("Last-Event-ID", "Continues after the event with this id, on any node.");

    /// A parameter that takes any text.
    pub const fn text(name: &'static str, description: &'static str) -> Self {
        Self { name, description, kind: ParameterType::Text, is_required: false }
    }

    /// The same as a header that a request must have.
    pub const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }

    /// The same with other values.
    pub const fn of_type(self, kind: ParameterType) -> Self {
        Self { kind, ..self }
    }
}
