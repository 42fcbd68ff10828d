//! Metadata and search routes.

use http::Method;
use keyward_api::bulk::{SearchPage, SearchRequest};
use keyward_api::by_uri::{Keys, Metadata, Owner, SearchQuery, UriQuery, Version, VersionHistory};
use keyward_api::routes::secrets::{SEARCH_SECRETS, SET_OWNER_BY_URI};
use keyward_api::secret_changes::OwnerByUriRequest;
use keyward_api::secrets::SecretAttributes;
use keyward_core::error::{Problem, Refusal};
use keyward_core::pipeline::router::{EarlyExit, Subrequest};
use keyward_model::OrderBy as _;
use serde_json::Value;

use super::whole_secret_uri;
use crate::api::rest::{Caller, Outcome, Reply};

pub(super) async fn metadata(caller: Caller, named: UriQuery) -> Outcome<Metadata> {
    Ok(Reply::ok(&Metadata { versions: None, ..read_metadata(&caller, &named.uri).await? }))
}

pub(super) async fn detail(caller: Caller, named: UriQuery) -> Outcome<Metadata> {
    Ok(Reply::ok(&read_metadata(&caller, &named.uri).await?))
}

pub(super) async fn versions(caller: Caller, named: UriQuery) -> Outcome<VersionHistory> {
    Ok(Reply::ok(&VersionHistory(read_metadata(&caller, &named.uri).await?.versions.unwrap_or_default())))
}

async fn read_metadata(caller: &Caller, uri: &str) -> Result<Metadata, EarlyExit> {
    let uri = whole_secret_uri(uri)?;
    let response = caller.send(Subrequest::secret(Method::GET, "metadata", &uri)).await?.json()?;
    let data = &response["data"];
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let versions = data["versions"].as_object().into_iter().flatten().filter_map(|(number, version)| {
        Some(Version {
            version: number.parse().ok()?,
            created: text(&version["created_time"]),
            deleted: text(&version["deletion_time"]),
            destroyed: version["destroyed"].as_bool().unwrap_or_default(),
        })
    });
    let mut versions: Vec<_> = versions.collect();
    versions.order_by_key(|version| version.version);

    let labels = data["custom_metadata"].as_object().into_iter().flatten();
    Ok(Metadata {
        uri: uri.to_string(),
        current_version: data["current_version"].as_u64().unwrap_or_default(),
        created: text(&data["created_time"]),
        updated: text(&data["updated_time"]),
        description: text(&data["custom_metadata"][keyward_kv::DESCRIPTION]),
        labels: labels.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect(),
        versions: Some(versions),
    })
}

pub(super) async fn keys(caller: Caller, named: UriQuery) -> Outcome<Keys> {
    let uri = whole_secret_uri(&named.uri)?;
    let request = Subrequest::secret(Method::GET, "subkeys", &uri);
    let response =
        caller.send(Subrequest { target: format!("{}?depth=1", request.target), ..request }).await?.json()?;
    Ok(Reply::ok(&Keys {
        uri: uri.to_string(),
        version: response["data"]["metadata"]["version"].as_u64().unwrap_or_default(),
        keys: response["data"]["subkeys"].as_object().into_iter().flatten().map(|(name, _)| name.clone()).collect(),
    }))
}

pub(super) async fn own(caller: Caller, Owner { uri, owner }: Owner) -> Outcome<SecretAttributes> {
    caller.forward(SET_OWNER_BY_URI.with(&OwnerByUriRequest { uri, owner_team: owner })).await
}

pub(super) async fn search(caller: Caller, query: SearchQuery) -> Outcome<SearchPage> {
    let SearchQuery { prefix, name, label, limit, after } = query;
    let mut request = SearchRequest { prefix, name, limit: limit.map(usize::from), after, ..SearchRequest::default() };
    if let Some(label) = label {
        const MESSAGE: &str = "`label` must be a name and a value, as team=payments";
        let (name, value) = label.split_once('=').ok_or_else(|| Refusal::explained(Problem::INVALID_FIELD, MESSAGE))?;
        request.label.insert(name.to_owned(), value.to_owned());
    }

    caller.forward(SEARCH_SECRETS.with(&request)).await
}
