//! Checks at the start that the source has the APIs that the mirror needs at any later time.

use ottla_client::Cluster;
use ottla_client::failure::{Outcome, failed};
use ottla_protocol::codec::ApiRequest;
use ottla_protocol::messages::{
    DescribeAclsRequest, DescribeConfigsRequest, FetchRequest, ListGroupsRequest,
    ListOffsetsRequest, OffsetFetchRequest, OffsetForLeaderEpochRequest,
};

use super::Options;

pub(super) async fn check(source: &mut Cluster, options: &Options) -> Outcome {
    require::<FetchRequest>(source, 4, "to read committed records").await?;
    require::<ListOffsetsRequest>(source, 2, "to find the last stable offset").await?;
    let resume = "to resume after an interruption, as Kafka 2.1 and later allow";
    require::<OffsetForLeaderEpochRequest>(source, 2, resume).await?;
    require::<DescribeConfigsRequest>(source, 0, "to copy the topics' settings").await?;
    if !options.groups.is_empty() {
        let groups = "to copy group offsets, unless you pass --no-groups";
        require::<ListGroupsRequest>(source, 0, groups).await?;
        require::<OffsetFetchRequest>(source, 2, groups).await?;
    }
    if options.acls {
        require::<DescribeAclsRequest>(source, 1, "for --acls").await?;
    }
    Ok(())
}

async fn require<R: ApiRequest>(source: &mut Cluster, version_min: i16, purpose: &str) -> Outcome {
    let found = match source.connection_version::<R>().await {
        Ok(version) if version >= version_min => return Ok(()),
        Ok(version) => format!("the broker supports only version {version}"),
        Err(failure) => failure.to_string(),
    };
    Err(failed(format_args!(
        "the source cannot be mirrored: the mirror needs version {version_min} or later of {} {purpose}; {found}",
        R::API
    )))
}
