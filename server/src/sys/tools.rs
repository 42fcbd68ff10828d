//! `sys/tools/random` and `sys/tools/hash`.

use keyward_core::pipeline::endpoint::{AuditSpec, Endpoint, Handler, SYS_QUERY};
use keyward_transit::tools::{self, hash, random};

const RANDOM: Endpoint = Endpoint {
    audit: AuditSpec { action: "random", ..SYS_QUERY.audit },
    fields: tools::RANDOM,
    handler: Handler::Sync(random),
    ..SYS_QUERY
};
const HASH: Endpoint = Endpoint {
    audit: AuditSpec { action: "hash", ..SYS_QUERY.audit },
    fields: tools::HASH,
    handler: Handler::Async(|context, below| Box::pin(hash(context, below))),
    ..SYS_QUERY
};

/// Tool endpoints.
pub static ENDPOINTS: &[Endpoint] = &[
    Endpoint { name: "sys.tools.random", pattern: "tools/random", ..RANDOM },
    Endpoint { name: "sys.tools.random.below", pattern: "tools/random/**", ..RANDOM },
    Endpoint { name: "sys.tools.hash", pattern: "tools/hash", ..HASH },
    Endpoint { name: "sys.tools.hash.below", pattern: "tools/hash/**", ..HASH },
];
