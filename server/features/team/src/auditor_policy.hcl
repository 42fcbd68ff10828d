# The audit log and its proofs
path "audit/resolve"         { capabilities = ["update"] }
path "sys/audit-search"      { capabilities = ["update"] }
path "sys/audit-proofs"      { capabilities = ["update"] }
path "sys/audit-checkpoints" { capabilities = ["update"] }
path "sys/audit-chain"       { capabilities = ["read"] }
path "sys/audit-heads"       { capabilities = ["read"] }
path "sys/audit-key"         { capabilities = ["read"] }
path "sys/audit-sinks"       { capabilities = ["read"] }

# People, machines and their rights. An entity is left out, because it shows the role id of an AppRole.
path "sys/people*"          { capabilities = ["read"] }
path "sys/machines*"        { capabilities = ["read"] }
path "sys/groups"           { capabilities = ["read"] }
path "sys/directory/*"      { capabilities = ["read"] }
path "sys/directory/logins" { capabilities = ["read"] }
path "sys/access/entries"   { capabilities = ["read"] }
path "sys/authz/policies"   { capabilities = ["read"] }
path "sys/policies/acl/*"   { capabilities = ["read", "list"] }
path "identity/group/*"     { capabilities = ["read", "list"] }
path "sys/approvals/config" { capabilities = ["read"] }
path "sys/auth"             { capabilities = ["read"] }

# Reports, and the settings and metadata of every engine, without values
path "sys/reports/*"      { capabilities = ["read", "sudo"] }
path "sys/manage-engines" { capabilities = ["read", "list"] }
path "sys/mounts"         { capabilities = ["read"] }
path "sys/egress-rules"   { capabilities = ["read", "list"] }
path "sys/incidents*"     { capabilities = ["read", "list"] }
path "sys/backups/status" { capabilities = ["read"] }
