//! A bucket of a cloud as the store of an archive. Credentials come from that cloud's usual
//! variables, or else from the machine's identity.

use bytes::Bytes;
use futures_util::TryStreamExt;
use kv_admin::archive::{MAX_OBJECT, Store};
use kv_admin::backup::BackupError;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, RetryConfig};
use std::time::Duration;
use world::Boxed;

/// The objects under a prefix.
pub struct Bucket {
    url: String,
    objects: Box<dyn ObjectStore>,
    prefix: Path,
}

impl Bucket {
    /// Sends nothing yet.
    pub fn open(url: &str) -> Result<Bucket, String> {
        let expected =
            "expected s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or a directory";
        let (scheme, rest) = url.split_once("://").ok_or(expected)?;
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        // The URL is not shown: it may have a password.
        if bucket.is_empty() || rest.contains('?') || bucket.contains([':', '@']) {
            return Err(format!(
                "{expected}; an endpoint and credentials go into variables"
            ));
        }
        // The archive repeats calls too, for as long as its user wants.
        let retry = RetryConfig {
            max_retries: 2,
            retry_timeout: Duration::from_secs(10),
            ..RetryConfig::default()
        };
        let objects: Result<Box<dyn ObjectStore>, Error> = match scheme {
            "s3" => {
                let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
                let endpoints = [AmazonS3ConfigKey::Endpoint, AmazonS3ConfigKey::S3Endpoint];
                let endpoint = endpoints
                    .iter()
                    .rev()
                    .find_map(|key| builder.get_config_value(key));
                if endpoint.is_some_and(|url| url.starts_with("http://")) {
                    builder = builder.with_allow_http(true);
                }
                builder
                    .with_retry(retry)
                    .build()
                    .map(|store| Box::new(store) as _)
            }
            "gs" => {
                let builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket);
                builder
                    .with_retry(retry)
                    .build()
                    .map(|store| Box::new(store) as _)
            }
            "az" => {
                let builder = MicrosoftAzureBuilder::from_env().with_container_name(bucket);
                builder
                    .with_retry(retry)
                    .build()
                    .map(|store| Box::new(store) as _)
            }
            _ => return Err(expected.to_owned()),
        };
        Ok(Bucket {
            url: url.trim_end_matches('/').to_owned(),
            objects: objects.map_err(|error| format!("{url}: {error}"))?,
            prefix: Path::parse(prefix).map_err(|error| format!("{url}: {error}"))?,
        })
    }

    fn path(&self, name: &str) -> Path {
        let own = name.split('/').map(Into::into);
        self.prefix.parts().chain(own).collect()
    }

    fn failed(&self, error: &Error) -> BackupError {
        let mut why = format!("{}: {error}", self.url);
        // Such as "connection refused".
        let causes = std::iter::successors(Some(error as &dyn std::error::Error), |e| e.source());
        if let Some(cause) = causes
            .last()
            .map(ToString::to_string)
            .filter(|c| !why.contains(c))
        {
            why = format!("{why}: {cause}");
        }
        let why = kv_admin::table::shown_bytes(why.replace('\n', " ").as_bytes());
        match error {
            Error::PermissionDenied { .. }
            | Error::Unauthenticated { .. }
            | Error::NotFound { .. }
            | Error::NotImplemented { .. }
            | Error::NotSupported { .. } => BackupError::Refused(why),
            // A list does not tell its errors apart.
            _ if why.contains("NoSuchBucket") || why.contains("403 Forbidden") => {
                BackupError::Refused(why)
            }
            _ => BackupError::Unavailable(why),
        }
    }
}

impl Store for Bucket {
    fn url(&self) -> String {
        self.url.clone()
    }

    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> Boxed<'a, Result<bool, BackupError>> {
        Box::pin(async move {
            let path = self.path(name);
            match self
                .objects
                .put_opts(&path, bytes.into(), PutMode::Create.into())
                .await
            {
                Ok(_) => Ok(true),
                // S3 says the same while another call for this name is under way, which may fail.
                Err(Error::AlreadyExists { .. }) => match self.objects.head(&path).await {
                    Ok(_) => Ok(false),
                    Err(error) => Err(BackupError::Unavailable(self.failed(&error).to_string())),
                },
                Err(error) => Err(self.failed(&error)),
            }
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<Option<Bytes>, BackupError>> {
        Box::pin(async move {
            let bytes = match self.objects.get(&self.path(name)).await {
                Ok(found) if found.meta.size > MAX_OBJECT as u64 => {
                    return Err(BackupError::Damaged {
                        path: format!("{}/{name}", self.url).into(),
                        reason: format!("it has more than {MAX_OBJECT} bytes"),
                    });
                }
                Ok(found) => found.bytes().await.map(Some),
                Err(Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(error),
            };
            bytes.map_err(|error| self.failed(&error))
        })
    }

    fn list<'a>(
        &'a self,
        folder: &'a str,
        after: &'a str,
    ) -> Boxed<'a, Result<Vec<String>, BackupError>> {
        Box::pin(async move {
            let (place, offset) = (self.path(folder), self.path(&format!("{folder}/{after}")));
            let found = match after {
                "" => self.objects.list(Some(&place)),
                _ => self.objects.list_with_offset(Some(&place), &offset),
            };
            let name = |path: Path| {
                path.as_ref()
                    .get(place.as_ref().len() + 1..)
                    .unwrap_or("")
                    .to_owned()
            };
            let names = found
                .map_ok(|object| name(object.location))
                .try_collect()
                .await;
            names.map_err(|error| self.failed(&error))
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Boxed<'a, Result<(), BackupError>> {
        Box::pin(async move {
            match self.objects.delete(&self.path(name)).await {
                Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
                Err(error) => Err(self.failed(&error)),
            }
        })
    }
}
