//! The routes of a cluster's members, formats and keys.

use crate::cluster::{Duties, JoinToken, JoinTokenRequest, MemberChange, Members, UpgradePlan, UpgradeRequest};
use crate::root_rotation::{RootRotation, RootRotationKey, RootRotationRequest};
use crate::route::{Parameter, Route};
use crate::seals::Seals;

const NODE: Parameter = Parameter::text("node", "The member's UUID, its Raft ID, or its name if that is unique.");

routes! {
    tag = "cluster", "The members of the cluster, its data format and its keys. Changes below `sys/cluster/` need `sudo`.";
    responses = [crate::cluster::Member, crate::seals::ProbeWarnings, crate::seals::SealInfo, RootRotation, Seals];

    /// Lists the members with their health.
    pub const LIST_CLUSTER_MEMBERS: Route<(), Members> = Route::get("sys/cluster/members").returns("The members");

    /// Creates a token that admits one node.
    ///
    /// The token of a read replica also needs `update` on `sys/cluster/join-token/replica`.
    pub const CREATE_JOIN_TOKEN: Route<JoinTokenRequest, JoinToken> =
        Route::post("sys/cluster/join-token").optional_body().returns("The token");

    /// Removes a member.
    pub const REMOVE_CLUSTER_MEMBER: Route<MemberChange, (), 1> =
        Route::delete("sys/cluster/members/*").wildcards(&[NODE]).returns("Removed");

    /// Makes a learner a voter now.
    ///
    /// A read replica never votes.
    pub const PROMOTE_CLUSTER_MEMBER: Route<MemberChange, (), 1> =
        Route::post("sys/cluster/members/*/promote").wildcards(&[NODE]).optional_body().returns("It votes");

    /// Starts a rotation of the node CA.
    pub const ROTATE_NODE_CA: Route<(), ()> = Route::post("sys/cluster/rotate-ca").returns("Started");

    /// Ends the duties for which no voter is configured any more.
    pub const END_CLUSTER_DUTIES: Route<(), Duties> = Route::delete("sys/cluster/duties").returns("The duties");

    /// Shows what an upgrade of the data format would change.
    pub const PLAN_FORMAT_UPGRADE: Route<(), UpgradePlan> = Route::get("sys/cluster/formats").returns("The plan");

    /// Puts the newest data format in use.
    ///
    /// It is refused until every member knows that format. Afterwards no node can go back to an older release.
    pub const UPGRADE_FORMAT: Route<UpgradeRequest, ()> =
        Route::post("sys/cluster/formats").optional_body().returns("The format is in use");

    /// Lists the seals.
    pub const LIST_SEALS: Route<(), Seals> = Route::get("sys/seals").returns("The seals");

    /// Shows the rotation of the root key that is in progress, and the time of the last one.
    pub const GET_ROOT_ROTATION: Route<(), RootRotation> = Route::get("sys/root-rotation/init").returns("The status");

    /// Starts a rotation of the root key.
    ///
    /// Nothing changes until the keys of a present seal and then all new shares are entered.
    pub const START_ROOT_ROTATION: Route<RootRotationRequest, RootRotation> =
        Route::put("sys/root-rotation/init").optional_body().returns("The status");

    /// Cancels the rotation of the root key.
    pub const CANCEL_ROOT_ROTATION: Route<(), ()> =
        Route::delete("sys/root-rotation/init").returns("No rotation is in progress");

    /// Enters one key for the rotation of the root key.
    ///
    /// The last key completes the rotation. The response cannot be wrapped, because the old root key would open the
    /// stored shares.
    pub const ENTER_ROOT_ROTATION_KEY: Route<RootRotationKey, RootRotation> =
        Route::put("sys/root-rotation/update").returns("The status, with the new shares or the result");
}
