//! Chooses the settings of a cloud client from environment variables.
//!
//! A client of `object_store` that has no keys asks the cloud's instance metadata address for
//! credentials, even if it has a custom endpoint. [`settings`] therefore refuses to return settings
//! without keys unless the user chose [`Source::Instance`]. It sends no request, so its tests
//! build no client.

use std::collections::BTreeMap;
use std::path::Path;

use url::Url;

/// Variables by name.
pub(crate) type Environment = BTreeMap<String, String>;
/// Configuration keys of `object_store`, with their values.
pub(crate) type Settings = BTreeMap<String, String>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Source {
    /// Keys in environment variables, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
    Env,
    /// The identity of this machine, container or pod, from the cloud's metadata service.
    Instance,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cloud {
    S3,
    Gcs,
    Azure,
}

/// The variables of one cloud. In lower case, each is a configuration key of `object_store`.
struct Variables {
    /// Each of these sets is enough to authenticate. The first complete one is used.
    keys: &'static [&'static [&'static str]],
    /// Optional with [`Source::Env`].
    with_keys: &'static [&'static str],
    /// Optional with [`Source::Instance`].
    with_instance: &'static [&'static str],
    required: &'static [&'static str],
    optional: &'static [&'static str],
    endpoints: &'static [&'static str],
    allow_http: &'static str,
}

const S3: Variables = Variables {
    keys: &[&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]],
    with_keys: &["AWS_SESSION_TOKEN"],
    with_instance: &[
        "AWS_WEB_IDENTITY_TOKEN_FILE",
        "AWS_ROLE_ARN",
        "AWS_ROLE_SESSION_NAME",
        "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
    required: &[],
    optional: &[
        "AWS_REGION",
        "AWS_DEFAULT_REGION",
        "AWS_VIRTUAL_HOSTED_STYLE_REQUEST",
        "AWS_SERVER_SIDE_ENCRYPTION",
        "AWS_SSE_KMS_KEY_ID",
    ],
    endpoints: &["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"],
    allow_http: "AWS_ALLOW_HTTP",
};

const GCS: Variables = Variables {
    keys: &[&["GOOGLE_APPLICATION_CREDENTIALS"], &["GOOGLE_SERVICE_ACCOUNT_KEY"]],
    with_keys: &[],
    with_instance: &[],
    required: &[],
    optional: &[],
    endpoints: &["GOOGLE_BASE_URL"],
    allow_http: "GOOGLE_ALLOW_HTTP",
};

const AZURE: Variables = Variables {
    keys: &[
        &["AZURE_STORAGE_ACCOUNT_KEY"],
        &["AZURE_STORAGE_SAS_TOKEN"],
        &["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"],
    ],
    with_keys: &[],
    with_instance: &[
        "AZURE_CLIENT_ID",
        "AZURE_TENANT_ID",
        "AZURE_FEDERATED_TOKEN_FILE",
        "IDENTITY_ENDPOINT",
    ],
    required: &["AZURE_STORAGE_ACCOUNT_NAME"],
    optional: &["AZURE_AUTHORITY_HOST"],
    endpoints: &["AZURE_STORAGE_ENDPOINT"],
    allow_http: "AZURE_ALLOW_HTTP",
};

const SECRET_VARIABLES: [&str; 7] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "GOOGLE_SERVICE_ACCOUNT_KEY",
    "AZURE_STORAGE_ACCOUNT_KEY",
    "AZURE_STORAGE_SAS_TOKEN",
    "AZURE_CLIENT_SECRET",
];

/// Shorter values would match ordinary text, and so reveal themselves.
const SECRET_BYTES_MIN: usize = 4;

/// The variables of this process that are Unicode.
pub(crate) fn environment() -> Environment {
    let variables = std::env::vars_os();
    variables.filter_map(|it| Some((it.0.into_string().ok()?, it.1.into_string().ok()?))).collect()
}

/// Returns the settings of a client, or why none may be built. Errors quote no value.
pub(crate) fn settings(
    cloud: Cloud,
    bucket: &str,
    environment: &Environment,
    source: Source,
) -> Result<Settings, String> {
    let variables = match cloud {
        Cloud::S3 => S3,
        Cloud::Gcs => GCS,
        Cloud::Azure => AZURE,
    };
    let get = |name: &str| environment.get(name).map(|it| it.trim()).filter(|it| !it.is_empty());
    if let Some(name) = variables.required.iter().find(|name| get(name).is_none()) {
        return Err(format!("{name} is not set"));
    }
    let credentials = match source {
        Source::Instance => variables.with_instance.to_vec(),
        Source::Env => {
            let keys = variables.keys.iter().find(|set| set.iter().all(|it| get(it).is_some()));
            let keys = keys.ok_or_else(|| {
                let sets: Vec<_> = variables.keys.iter().map(|set| set.join(" and ")).collect();
                format!(
                    "no credentials: set {}, or pass --credentials instance to use the identity \
                     of this machine or container",
                    sets.join(", or ")
                )
            })?;
            [keys, variables.with_keys].concat()
        }
    };
    let Variables { required, optional, endpoints, allow_http, .. } = variables;
    for (name, endpoint) in endpoints.iter().filter_map(|name| Some((name, get(name)?))) {
        let url = Url::parse(endpoint).ok().filter(|_| !may_hold_a_secret(endpoint));
        match url.as_ref().map(Url::scheme) {
            Some("https") => {}
            Some("http") if get(allow_http) == Some("true") => {}
            Some("http") => {
                return Err(format!("{name} is not encrypted; use https or set {allow_http}=true"));
            }
            _ => return Err(format!("{name} must be https://HOST[:PORT], with no user or query")),
        }
    }
    let mut settings = Settings::new();
    for name in [&credentials, required, optional, endpoints, &[allow_http]].concat() {
        let Some(value) = get(name) else { continue };
        // These values become HTTP headers, and the client panics on an invalid one.
        if cloud == Cloud::S3 && value.contains(char::is_control) {
            return Err(format!("{name} contains a control character"));
        }
        settings.insert(name.to_lowercase(), value.to_owned());
    }
    match (cloud, source) {
        (Cloud::S3, _) => complete_s3(&mut settings, bucket, environment)?,
        (Cloud::Gcs, Source::Instance) => refuse_gcloud_login(environment)?,
        _ => {}
    }
    Ok(settings)
}

/// Adds what the client would leave out, and refuses what it would misread.
fn complete_s3(settings: &mut Settings, bucket: &str, env: &Environment) -> Result<(), String> {
    if settings.contains_key("aws_sse_kms_key_id") {
        let kind = settings.entry("aws_server_side_encryption".into()).or_insert("aws:kms".into());
        if !kind.starts_with("aws:kms") {
            return Err("AWS_SSE_KMS_KEY_ID needs AWS_SERVER_SIDE_ENCRYPTION=aws:kms".into());
        }
    }
    // A bucket with Object Lock refuses an upload without a checksum. The variable is the one with
    // which Amazon's own clients turn it off, for servers that know no checksums.
    let checksums = env.get("AWS_REQUEST_CHECKSUM_CALCULATION");
    if !checksums.is_some_and(|it| it.trim().eq_ignore_ascii_case("when_required")) {
        settings.insert("aws_checksum_algorithm".into(), "sha256".into());
    }
    // In the virtual-hosted style, the client sends the endpoint as it is, and never the bucket.
    let is_off = |it: &String| ["0", "false", "off", "no", "n"].contains(&&*it.to_lowercase());
    let is_virtual = !settings.get("aws_virtual_hosted_style_request").is_none_or(is_off);
    let endpoint = S3.endpoints.iter().rev().find_map(|name| settings.get(&name.to_lowercase()));
    let names_bucket = |url: Url| {
        let host = url.host_str().and_then(|host| host.strip_prefix(bucket)?.strip_prefix('.'));
        // A bucket's name may have dots, so it reaches up to the name of the service.
        url.path() == "/" && host.is_some_and(|it| !it.contains(".s3.") && !it.contains(".s3-"))
    };
    if is_virtual && endpoint.is_some_and(|it| !Url::parse(it).is_ok_and(names_bucket)) {
        return Err("with AWS_VIRTUAL_HOSTED_STYLE_REQUEST, the endpoint selects the bucket; set \
                    it to https://BUCKET.HOST with the URL's bucket, or unset that variable"
            .into());
    }
    Ok(())
}

/// The client prefers this file to the machine's identity, and has no setting against that.
fn refuse_gcloud_login(environment: &Environment) -> Result<(), String> {
    let (home, folder) =
        if cfg!(windows) { ("APPDATA", "gcloud") } else { ("HOME", ".config/gcloud") };
    let file = format!("{folder}/application_default_credentials.json");
    // The client cannot read a file that this process cannot see.
    if environment.get(home).is_some_and(|home| Path::new(home).join(&file).metadata().is_ok()) {
        return Err(format!(
            "the gcloud login in ${home}/{file} would replace this machine's identity; unset \
             {home}, or name the file in GOOGLE_APPLICATION_CREDENTIALS and omit --credentials"
        ));
    }
    Ok(())
}

/// Whether a URL has user information or a query. A password may contain a slash, so an `@` counts
/// anywhere, except in a local path.
pub(crate) fn may_hold_a_secret(url: &str) -> bool {
    url.contains(['?', '#']) || (url.contains('@') && !url.starts_with("file:///"))
}

/// The texts that must not be printed, longest first.
pub(crate) fn secrets(env: &Environment, args: impl Iterator<Item = String>) -> Vec<String> {
    let values = SECRET_VARIABLES.iter().filter_map(|name| Some(env.get(*name)?.trim()));
    // A server may quote only the signature of a shared access token.
    let signature = env.get("AZURE_STORAGE_SAS_TOKEN").and_then(|token| {
        token.trim().split(['?', '&']).find_map(|pair| pair.strip_prefix("sig="))
    });
    let mut secrets: Vec<_> = values.chain(signature).map(str::to_owned).collect();
    secrets.extend(args.filter(|arg| arg.contains("://") && may_hold_a_secret(arg)));
    secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    secrets
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLOUDS: [(Cloud, Variables); 3] =
        [(Cloud::S3, S3), (Cloud::Gcs, GCS), (Cloud::Azure, AZURE)];

    fn env(pairs: &[(&str, &str)]) -> Environment {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    fn set(names: &[&str]) -> Environment {
        names.iter().map(|name| ((*name).to_owned(), "value".to_owned())).collect()
    }

    /// The settings for `s3://bucket`, with keys and these variables.
    fn with(pairs: &[(&str, &str)]) -> Result<Settings, String> {
        let mut all = set(S3.keys[0]);
        all.extend(env(pairs));
        settings(Cloud::S3, "bucket", &all, Source::Env)
    }

    #[test]
    fn a_key_for_encryption_is_used_or_refused() {
        let (key, kind) = (("AWS_SSE_KMS_KEY_ID", "key"), "AWS_SERVER_SIDE_ENCRYPTION");
        let chosen = |pairs| with(pairs).unwrap()[&kind.to_lowercase()].clone();
        let (alone, dual) = ([key], [key, (kind, "aws:kms:dsse")]);
        assert_eq!(
            (chosen(&alone[..]), chosen(&dual[..])),
            ("aws:kms".into(), "aws:kms:dsse".into())
        );
        assert!(with(&[key, (kind, "AES256")]).is_err());
    }

    #[test]
    fn uploads_have_a_checksum_unless_that_is_turned_off() {
        assert_eq!(with(&[]).unwrap()["aws_checksum_algorithm"], "sha256");
        let off = with(&[("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED")]).unwrap();
        assert!(!off.contains_key("aws_checksum_algorithm"));
    }

    #[test]
    fn a_virtual_host_must_name_the_bucket_of_the_url() {
        for (name, style) in S3.endpoints.iter().zip(["true", "1", "Yes"]) {
            let style = ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", style);
            let with_host = |host| with(&[style, (name, &format!("https://{host}"))]);
            for host in ["other.test", "test", "bucket2.test", "bucket.b.s3.test", "bucket.test/b"]
            {
                assert!(with_host(host).unwrap_err().contains("selects the bucket"), "{host}");
            }
            assert!(with_host("bucket.s3.test:9000").is_ok() && with(&[style]).is_ok());
        }
    }

    #[test]
    fn the_identity_of_the_machine_is_used_or_refused() {
        let azure = ["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_AUTHORITY_HOST", "IDENTITY_ENDPOINT"];
        assert_eq!(settings(Cloud::Azure, "c", &set(&azure), Source::Instance).unwrap().len(), 3);

        let home = tempfile::tempdir().unwrap();
        let name = home.path().to_str().unwrap();
        let env = env(&[("HOME", name), ("APPDATA", &format!("{name}/.config"))]);
        assert!(settings(Cloud::Gcs, "bucket", &env, Source::Instance).is_ok());
        let folder = home.path().join(".config/gcloud");
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("application_default_credentials.json"), "{}").unwrap();
        let refused = settings(Cloud::Gcs, "bucket", &env, Source::Instance).unwrap_err();
        assert!(refused.contains("gcloud login"), "{refused}");
    }

    #[test]
    fn no_combination_of_variables_gives_settings_without_complete_keys() {
        for (cloud, it) in CLOUDS {
            let names = [&it.keys.concat(), it.with_keys, it.with_instance].concat();
            for mask in 0..1_u32 << names.len() {
                let mut env = set(it.required);
                for (bit, name) in names.iter().enumerate() {
                    let value = if mask >> bit & 1 == 1 { "value" } else { " " };
                    env.insert((*name).to_owned(), value.to_owned());
                }
                let has_keys = |has: &dyn Fn(&str) -> bool| {
                    it.keys.iter().any(|set| set.iter().all(|name| has(name)))
                };
                match settings(cloud, "bucket", &env, Source::Env) {
                    Ok(found) => assert!(has_keys(&|it| found.contains_key(&it.to_lowercase()))),
                    Err(error) => {
                        assert!(!has_keys(&|name| env[name] == "value"));
                        assert!(error.contains("--credentials instance"), "{error}");
                    }
                }
            }
        }
    }

    #[test]
    fn each_source_ignores_the_variables_of_the_other() {
        let env = set(&["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ROLE_ARN", "AWS_OTHER"]);
        let keys = |source| {
            Vec::from_iter(settings(Cloud::S3, "bucket", &env, source).unwrap().into_keys())
        };
        assert_eq!(
            keys(Source::Env),
            ["aws_access_key_id", "aws_checksum_algorithm", "aws_secret_access_key"]
        );
        assert_eq!(keys(Source::Instance), ["aws_checksum_algorithm", "aws_role_arn"]);
    }

    #[test]
    fn a_bad_value_is_refused_without_being_quoted() {
        for bad in ["https://a:hunter2@host", "https://host?hunter2", "hunter2", "http://hunter2"] {
            let error = with(&[("AWS_ENDPOINT_URL", bad)]).unwrap_err();
            assert!(error.contains("AWS_ENDPOINT_URL") && !error.contains("hunter2"), "{error}");
        }
        assert!(with(&[("AWS_SESSION_TOKEN", "a\nb")]).unwrap_err().contains("control"));
        assert!(with(&[("AWS_ENDPOINT_URL", "http://host"), ("AWS_ALLOW_HTTP", "true")]).is_ok());
    }

    #[test]
    fn every_variable_is_a_key_of_object_store() {
        for (cloud, it) in CLOUDS {
            let lists = [it.with_keys, it.with_instance, it.required, it.optional, it.endpoints];
            for name in [it.keys.concat(), lists.concat(), vec![it.allow_http]].concat() {
                use ringwal_archive::object_store as os;
                let key = name.to_lowercase();
                let parsed: os::Result<()> = match cloud {
                    #[cfg(feature = "s3")]
                    Cloud::S3 => key.parse::<os::aws::AmazonS3ConfigKey>().map(drop),
                    #[cfg(feature = "gcs")]
                    Cloud::Gcs => key.parse::<os::gcp::GoogleConfigKey>().map(drop),
                    #[cfg(feature = "azure")]
                    Cloud::Azure => key.parse::<os::azure::AzureConfigKey>().map(drop),
                    #[allow(unreachable_patterns, reason = "depends on the features")]
                    _ => Ok(()),
                };
                assert!(parsed.is_ok(), "{key}");
            }
        }
    }

    #[test]
    fn secrets_are_keys_signatures_and_urls_with_a_user() {
        let env = env(&[
            ("AWS_SECRET_ACCESS_KEY", "hunter2\n"),
            ("AWS_REGION", "eu-west-1"),
            ("AZURE_STORAGE_SAS_TOKEN", "sv=1&sig=abcde"),
        ]);
        let args = ["s3://a:b/c@d", "s3://bucket/a", "file:///a@b"].map(str::to_owned);
        let found = secrets(&env, args.into_iter());
        assert_eq!(found, ["sv=1&sig=abcde", "s3://a:b/c@d", "hunter2", "abcde"]);
    }
}
