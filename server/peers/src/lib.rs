//! This node's view of the others: who is a member, how members prove it, and how a new node joins.
//!
//! Reading order: [`rows`] (the members in the replicated state), `document` (how the node keeps its files), [`authority`] and
//! [`certificate`] (what makes a member), [`names`] and [`tls`] (how members know each other), [`token`], [`wire`] and
//! [`join_client`] (how a node becomes one), [`unseal`] (the root key on its way between two nodes), [`node`] (this one),
//! [`tenure`] (since when it leads), [`listener`] with `movable`, and [`dialer`] (its port, and theirs), [`recovery`] (going on
//! when most of them are lost), [`discovery`] with `waiting` (nodes that find each other by a list and a secret).

pub mod authority;

pub mod certificate;

pub mod dialer;

pub mod discovery;

pub(crate) mod document;

pub mod join_client;

pub mod leader_link;

pub mod listener;

mod movable;

pub mod names;

pub mod node;

pub mod pending;

pub mod recovery;

pub mod rows;

pub mod secret_text;

pub mod tenure;

pub mod tls;

pub mod token;

pub mod unseal;

pub mod waiting;

pub mod wire;

pub use node::Cluster;
