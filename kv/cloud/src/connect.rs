//! Makes the client of a cloud. Credentials come from that cloud's usual variables, or else from
//! the machine's identity.

use http::{Method, StatusCode};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, Checksum};
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::client::{HttpClient, HttpConnector, HttpRequestBody, ReqwestConnector};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path;
use object_store::signer::Signer;
use object_store::{
    Certificate, ClientConfigKey, ClientOptions, Error, ObjectStore, ObjectStoreExt, RetryConfig,
};
use std::time::Duration;

/// The library's limit for a whole request. The bucket has its own, for silence.
const WHOLE_REQUEST: &str = "24h";
/// The variables that may name another server than Amazon's.
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];

pub const EXPECTED: &str =
    "expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or a directory";

/// The client of one bucket.
pub struct Client {
    pub objects: Box<dyn ObjectStore>,
    s3: Option<S3>,
}

/// What deletes one object of S3. The library sends only bulk deletes, which some stores lack.
struct S3 {
    store: AmazonS3,
    region: String,
    http: HttpClient,
}

/// Makes HTTP clients that trust Mozilla's roots beside the system's, since an image may have none.
#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    #[allow(
        deprecated,
        reason = "the servers use ring too, which builds with a C compiler alone"
    )]
    fn connect(&self, options: &ClientOptions) -> Result<HttpClient, Error> {
        // An error only says that an earlier call has installed the provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut options = options.clone();
        for root in webpki_root_certs::TLS_SERVER_ROOT_CERTS {
            options = options.with_root_certificate(Certificate::from_der(root)?);
        }
        ReqwestConnector::default().connect(&options)
    }
}

impl Client {
    /// Reads the variables, and the files that they name. It sends nothing yet.
    pub fn new(scheme: &str, bucket: &str) -> Result<Client, String> {
        // The archive repeats calls, for as long as its user wants.
        let retry = RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        };
        let timeout = ClientConfigKey::Timeout;
        let objects: Result<Box<dyn ObjectStore>, Error> = match scheme {
            "s3" => {
                let s3 = S3::new(bucket, retry, is_endpoint_plain()?);
                let s3 = s3.map_err(|error| error.to_string())?;
                let objects = Box::new(s3.store.clone());
                return Ok(Client {
                    objects,
                    s3: Some(s3),
                });
            }
            "gs" => (GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket))
                .with_config(GoogleConfigKey::Client(timeout), WHOLE_REQUEST)
                .with_http_connector(Connector)
                .with_retry(retry)
                .build()
                .map(|store| Box::new(store) as _),
            "az" => (MicrosoftAzureBuilder::from_env().with_container_name(bucket))
                .with_config(AzureConfigKey::Client(timeout), WHOLE_REQUEST)
                .with_http_connector(Connector)
                .with_retry(retry)
                .build()
                .map(|store| Box::new(store) as _),
            _ => return Err(EXPECTED.to_owned()),
        };
        let objects = objects.map_err(|error| error.to_string())?;
        Ok(Client { objects, s3: None })
    }

    pub async fn delete(&self, path: &Path) -> Result<(), Error> {
        match &self.s3 {
            Some(s3) => s3.delete(path).await,
            None => self.objects.delete(path).await,
        }
    }
}

/// Whether the endpoint of S3 is one without TLS. The error names a variable that has no URL.
fn is_endpoint_plain() -> Result<bool, String> {
    let mut is_plain = false;
    for name in ENDPOINTS {
        let Ok(text) = std::env::var(name) else {
            continue;
        };
        match text
            .parse::<http::Uri>()
            .as_ref()
            .map(http::Uri::scheme_str)
        {
            Ok(Some("http")) => is_plain = true,
            Ok(Some("https")) => {}
            _ => return Err(format!("{name}: expected a URL such as https://HOST:PORT")),
        }
    }
    Ok(is_plain)
}

fn generic(source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    let (store, source) = ("S3", source.into());
    Error::Generic { store, source }
}

impl S3 {
    fn new(bucket: &str, retry: RetryConfig, is_plain: bool) -> Result<S3, Error> {
        let mut builder = (AmazonS3Builder::from_env().with_bucket_name(bucket))
            .with_config(
                AmazonS3ConfigKey::Client(ClientConfigKey::Timeout),
                WHOLE_REQUEST,
            )
            // A bucket with Object Lock takes no object without one.
            .with_checksum_algorithm(Checksum::SHA256)
            .with_http_connector(Connector)
            .with_retry(retry);
        if is_plain {
            builder = builder.with_allow_http(true);
        }
        let mut options = ClientOptions::new();
        for key in [
            ClientConfigKey::AllowHttp,
            ClientConfigKey::AllowInvalidCertificates,
            ClientConfigKey::ProxyUrl,
            ClientConfigKey::ProxyCaCertificate,
            ClientConfigKey::ProxyExcludes,
        ] {
            if let Some(value) = builder.get_config_value(&AmazonS3ConfigKey::Client(key)) {
                options = options.with_config(key, value);
            }
        }
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region);
        Ok(S3 {
            store: builder.build()?,
            region: region.unwrap_or("us-east-1".to_owned()),
            http: Connector.connect(&options)?,
        })
    }

    async fn delete(&self, path: &Path) -> Result<(), Error> {
        // Only a signed URL tells where the library would send a request.
        let url = self.store.signed_url(Method::DELETE, path, Duration::ZERO);
        let mut url = url.await?;
        url.set_query(None);
        let request = http::Request::delete(url.as_str()).body(HttpRequestBody::empty());
        let mut request = request.map_err(generic)?;
        let credential = self.store.credentials().get_credential().await?;
        AwsAuthorizer::new(&credential, "s3", &self.region).try_authorize(&mut request, None)?;
        let response = self.http.execute(request).await.map_err(generic)?;
        let status = response.status();
        let body = response.into_body().bytes().await.map_err(generic)?;
        match status.is_success() || status == StatusCode::NOT_FOUND {
            true => Ok(()),
            false => Err(generic(format!(
                "DELETE {path} has got the status code: {status}: {}",
                String::from_utf8_lossy(&body)
            ))),
        }
    }
}
