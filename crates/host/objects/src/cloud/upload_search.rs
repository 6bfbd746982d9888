//! ListMultipartUploads of S3 and Google Cloud Storage, which `object_store` lacks.

use object_store::MultipartId;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpRequest, HttpRequestBody, HttpService};
use object_store::gcp::GcpCredential;
use reqwest::Url;
use reqwest::header::AUTHORIZATION;
use serde::Deserialize;

use crate::cloud::classify::{classify_any, from_response};
use crate::cloud::credentials::Provider;
use crate::cloud::parse_endpoint;
use crate::cloud::transport::Transport;
use crate::cloud::xml::Document;
use crate::failure::Failure;

/// Finds the incomplete multipart uploads of a key.
pub(super) struct UploadSearch {
    bucket_url: Url,
    transport: Transport,
    signer: Signer,
}

pub(super) enum Signer {
    S3 { credentials: Provider<AwsCredential>, region: String },
    Gcs(Provider<GcpCredential>),
}

#[derive(Deserialize)]
struct ListMultipartUploadsResult {
    #[serde(default, rename = "Upload")]
    uploads: Vec<Upload>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    key: String,
    upload_id: MultipartId,
}

impl UploadSearch {
    /// `bucket` is `None` if the endpoint's host name includes it.
    pub(super) fn new(
        endpoint: &str,
        bucket: Option<&str>,
        transport: Transport,
        signer: Signer,
    ) -> Result<Self, String> {
        let mut bucket_url = parse_endpoint(endpoint)?;
        if let Ok(mut segments) = bucket_url.path_segments_mut() {
            segments.pop_if_empty().extend(bucket);
        }
        Ok(Self { bucket_url, transport, signer })
    }

    /// Sends one request, without retries. MinIO accepts only a whole key as the prefix. One page is enough,
    /// because a key sorts before the longer keys that it is a prefix of.
    pub(super) async fn find(&self, key: &str) -> Result<Vec<MultipartId>, Failure> {
        let mut url = self.bucket_url.clone();
        url.query_pairs_mut().append_key_only("uploads").append_pair("prefix", key);
        let mut request = HttpRequest::new(HttpRequestBody::empty());
        *request.uri_mut() = url.as_str().parse().map_err(classify_any)?;
        self.signer.sign(&mut request).await?;
        let (head, body) = self.transport.call(request).await.map_err(classify_any)?.into_parts();
        let document = Document::read(body).await.map_err(classify_any)?;
        if !head.status.is_success() || !document.has_root("ListMultipartUploadsResult") {
            return Err(from_response(head.status.as_u16(), &document.0, false));
        }
        let uploads = document.parse::<ListMultipartUploadsResult>()?.uploads.into_iter();
        Ok(uploads.filter(|upload| upload.key == key).map(|upload| upload.upload_id).collect())
    }
}

impl Signer {
    async fn sign(&self, request: &mut HttpRequest) -> Result<(), Failure> {
        match self {
            Self::S3 { credentials, region } => {
                let credential = credentials.get_credential().await.map_err(classify_any)?;
                let authorizer = AwsAuthorizer::new(&credential, "s3", region);
                authorizer.try_authorize(request, None).map_err(classify_any)
            }
            Self::Gcs(credentials) => {
                let credential = credentials.get_credential().await.map_err(classify_any)?;
                if !credential.bearer.is_empty() {
                    let value =
                        format!("Bearer {}", credential.bearer).parse().map_err(classify_any)?;
                    request.headers_mut().insert(AUTHORIZATION, value);
                }
                Ok(())
            }
        }
    }
}
