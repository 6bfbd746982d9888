//! Lists the objects of a bucket. `object_store` sends the requests, and this module parses the responses.

use chrono::DateTime;
use object_store::list::PaginatedListOptions;
use serde::Deserialize;

use crate::cloud::Bucket;
use crate::cloud::rewrite::Rewrite;
use crate::cloud::xml::Document;
use crate::failure::Failure;
use crate::listing::{ListedObject, Page};

/// A page of S3 or Google Cloud Storage.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListBucketResult {
    #[serde(default)]
    contents: Vec<Contents>,
    #[serde(default)]
    is_truncated: bool,
    #[serde(default)]
    next_continuation_token: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Contents {
    key: String,
    size: u64,
    last_modified: String,
}

/// A page of Azure Blob Storage.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct EnumerationResults {
    blobs: Blobs,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct Blobs {
    #[serde(default, rename = "Blob")]
    entries: Vec<Blob>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: Properties,
}

#[derive(Deserialize)]
struct Properties {
    #[serde(rename = "Content-Length")]
    bytes: u64,
    #[serde(rename = "Last-Modified")]
    last_modified: String,
    /// Only an account with a hierarchical namespace has it.
    #[serde(default, rename = "ResourceType")]
    resource_type: String,
}

impl Bucket {
    /// Returns the page of a continuation token, or the first one.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        token: Option<String>,
    ) -> Result<Page<String>, Failure> {
        let mut options = PaginatedListOptions { page_token: token.clone(), ..Default::default() };
        options.extensions.insert(Rewrite::Listing);
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty());
        let response = self.request(self.client.api.list_paginated(prefix, options)).await?;
        let page = match response.result.extensions.get::<Document>() {
            Some(xml) if xml.has_root("ListBucketResult") => s3_page(xml.parse()?)?,
            Some(xml) if xml.has_root("EnumerationResults") => azure_page(xml.parse()?)?,
            _ => return Err(Failure::unavailable("the response is not a listing")),
        };
        if page.next.is_some() && page.next == token {
            return Err(Failure::unavailable("the store repeats its continuation token"));
        }
        Ok(page)
    }
}

fn s3_page(result: ListBucketResult) -> Result<Page<String>, Failure> {
    let next = Some(result.next_continuation_token).filter(|token| !token.is_empty());
    if result.is_truncated && next.is_none() {
        let cause = "the listing is truncated without a continuation token (ListObjectsV2)";
        return Err(Failure::unavailable(cause));
    }
    let objects = result
        .contents
        .into_iter()
        .map(|entry| object(entry.key, entry.size, &entry.last_modified));
    Ok(Page { objects: objects.collect::<Result<_, _>>()?, next })
}

fn azure_page(result: EnumerationResults) -> Result<Page<String>, Failure> {
    let next = Some(result.next_marker).filter(|marker| !marker.is_empty());
    let blobs = result.blobs.entries.into_iter();
    let objects = blobs
        .filter(|blob| blob.properties.resource_type != "directory")
        .map(|blob| object(blob.name, blob.properties.bytes, &blob.properties.last_modified));
    Ok(Page { objects: objects.collect::<Result<_, _>>()?, next })
}

fn object(key: String, bytes: u64, modified: &str) -> Result<ListedObject, Failure> {
    let time = DateTime::parse_from_rfc3339(modified)
        .or_else(|_| DateTime::parse_from_rfc2822(modified))
        .map_err(|_| Failure::unavailable(format!("{key} has the invalid time {modified:.40}")))?;
    Ok(ListedObject { key, bytes, modified_ms: time.timestamp_millis() })
}
