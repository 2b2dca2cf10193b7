//! The S3 server of `scripts/s3-server.sh`.
//!
//! Every S3 client of the tests and the benchmark gets its settings here, so each has explicit keys
//! and a loopback endpoint. A client without keys would contact the instance metadata address.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

use ringwal_archive::object_store::aws::AmazonS3Builder;
use ringwal_archive::object_store::{ClientOptions, ObjectStore};

#[derive(Clone, Debug)]
pub struct Server {
    pub address: SocketAddr,
    pub bucket: String,
    pub key: String,
    pub secret: String,
    /// `minio`, `seaweedfs` or `azurite`.
    pub name: String,
}

impl Server {
    /// Returns `None` and reports `test` as skipped if the script started no server.
    pub fn find(test: &str) -> Option<Server> {
        let Ok(endpoint) = std::env::var("RINGWAL_S3_ENDPOINT") else {
            support::skipped!("{test}: no S3 server; run it under scripts/s3-server.sh");
            return None;
        };
        let [bucket, key, secret, name] = ["BUCKET", "KEY", "SECRET", "SERVER"]
            .map(|name| std::env::var(format!("RINGWAL_S3_{name}")).unwrap());
        let address = endpoint.strip_prefix("http://").unwrap().parse().unwrap();
        Some(Server { address, bucket, key, secret, name })
    }

    fn checked_endpoint(&self) -> String {
        assert!(self.address.ip().is_loopback(), "{} is not on loopback", self.address);
        assert!(!self.key.trim().is_empty() && !self.secret.trim().is_empty(), "a key is missing");
        format!("http://{}", self.address)
    }

    pub fn url(&self, prefix: &str) -> String {
        format!("{}://{}/{prefix}", if self.is_azure() { "az" } else { "s3" }, self.bucket)
    }

    pub fn is_azure(&self) -> bool {
        self.name == "azurite"
    }

    pub fn client(&self) -> Arc<dyn ObjectStore> {
        let endpoint = self.checked_endpoint();
        #[allow(deprecated, reason = "ring has no post-quantum key exchange")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        // An explicit proxy disables that of the environment, and keeps any request for another
        // host on loopback.
        let options = ClientOptions::new()
            .with_allow_http(true)
            .with_proxy_url(&endpoint)
            .with_proxy_excludes(self.address.ip().to_string());
        #[cfg(feature = "azure")]
        if self.is_azure() {
            let builder = ringwal_archive::object_store::azure::MicrosoftAzureBuilder::new()
                .with_client_options(options)
                .with_endpoint(format!("{endpoint}/{}", self.key))
                .with_container_name(&self.bucket)
                .with_account(&self.key)
                .with_access_key(&self.secret);
            return Arc::new(builder.build().unwrap());
        }
        let builder = AmazonS3Builder::new()
            .with_client_options(options)
            .with_endpoint(endpoint)
            .with_bucket_name(&self.bucket)
            .with_access_key_id(&self.key)
            .with_secret_access_key(&self.secret);
        Arc::new(builder.build().unwrap())
    }

    /// A process whose environment has nothing but this server.
    pub fn process(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let endpoint = self.checked_endpoint();
        let mut command = Command::new(program);
        command.env_clear().envs([
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", &self.key),
            ("AWS_SECRET_ACCESS_KEY", &self.secret),
            ("AZURE_STORAGE_ENDPOINT", &format!("{endpoint}/{}", self.key)),
            ("AZURE_ALLOW_HTTP", "true"),
            ("AZURE_STORAGE_ACCOUNT_NAME", &self.key),
            ("AZURE_STORAGE_ACCOUNT_KEY", &self.secret),
            ("RINGWAL_S3_SERVER", &self.name),
            ("RINGWAL_S3_ENDPOINT", &endpoint),
            ("RINGWAL_S3_BUCKET", &self.bucket),
            ("RINGWAL_S3_KEY", &self.key),
            ("RINGWAL_S3_SECRET", &self.secret),
        ]);
        command
    }
}

/// A prefix that no other test or run uses.
pub fn fresh_prefix(name: &str) -> String {
    format!("{name}-{:016x}", getrandom::u64().unwrap())
}
