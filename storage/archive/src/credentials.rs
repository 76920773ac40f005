//! The file that names an S3 server and the keys for it. Neither the environment nor a metadata service is ever asked.

use std::{fs, path::Path, sync::Arc, time::Duration};

use hyper::Uri;
use object_store::{
    RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder, AwsCredential},
};
use serde::Deserialize;

use crate::{Error, http_client::ConnectionPool};

const EXPECTED: &str = "it needs lines of the form name = \"value\" for endpoint, key and secret, and may have region, token and ca";
/// Files in which systems keep the certificates that they trust.
const SYSTEM_AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];
/// Limits for the retries of one request.
const RETRIES_MAX: usize = 3;
const RETRY_TIME: Duration = Duration::from_secs(5);

/// The content of the file. It has no `Debug`, so that no log can show it.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Credentials {
    endpoint: String,
    key: String,
    secret: String,
    region: Option<String>,
    token: Option<String>,
    /// File with the authorities that may have issued the server's certificate.
    ca: Option<String>,
}

impl Credentials {
    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        let refuse = |what: &dyn std::fmt::Display| {
            Error::Refused(format!("cannot use the credentials in {}: {what}", path.display()))
        };
        let text = fs::read_to_string(path).map_err(|error| refuse(&error))?;
        // The parser's message would quote the line.
        let read: Self = toml::from_str(&text).map_err(|_| refuse(&EXPECTED))?;
        let is_word =
            |text: &String| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if ![&read.key, &read.secret]
            .into_iter()
            .chain(&read.region)
            .chain(&read.token)
            .all(is_word)
        {
            return Err(refuse(&"a value is empty, or has a space or a character outside ASCII"));
        }
        Ok(read)
    }

    pub(crate) fn connect(self, bucket: &str) -> Result<AmazonS3, Error> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b":/.-_[]".contains(&byte);
        let endpoint =
            self.endpoint.parse::<Uri>().ok().filter(|_| self.endpoint.bytes().all(is_plain));
        let pool = match endpoint.as_ref().map(|uri| (uri, uri.scheme_str())) {
            Some((uri, Some("http"))) => ConnectionPool::new(uri, None)?,
            Some((uri, Some("https"))) => ConnectionPool::new(uri, Some(&self.read_authorities()?))?,
            _ => return Err(Error::Refused("the endpoint in the credentials must have the form https://host or http://host:port".to_owned())),
        };
        let keys = AwsCredential { key_id: self.key, secret_key: self.secret, token: self.token };
        AmazonS3Builder::new()
            .with_endpoint(self.endpoint)
            .with_region(self.region.unwrap_or_else(|| "us-east-1".to_owned()))
            .with_bucket_name(bucket)
            .with_allow_http(true)
            .with_credentials(Arc::new(StaticCredentialProvider::new(keys)))
            .with_http_connector(pool)
            .with_retry(RetryConfig {
                max_retries: RETRIES_MAX,
                retry_timeout: RETRY_TIME,
                ..RetryConfig::default()
            })
            .build()
            .map_err(|error| Error::Refused(error.to_string()))
    }

    fn read_authorities(&self) -> Result<String, Error> {
        let path = self
            .ca
            .as_deref()
            .or_else(|| SYSTEM_AUTHORITIES.into_iter().find(|path| Path::new(path).exists()));
        let path = path.ok_or_else(|| Error::Refused("this system has no file of trusted certificates; name one as ca in the credentials".to_owned()))?;
        fs::read_to_string(path)
            .map_err(|error| Error::Refused(format!("cannot read {path}: {error}")))
    }
}
