//! Tests of the settings, the credentials, and the responses of a faulty store.

use std::fs;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::time::{advance, sleep};

use super::credentials::Cache;
use super::source::Source;
use super::*;

const KEYS: &str = "aws_access_key_id = id\naws_secret_access_key = secret\n";

/// A home directory whose config file has the default profile.
struct Home(TempDir);

impl Home {
    fn new(profile: &str) -> Home {
        let home = Home(TempDir::new().unwrap());
        fs::create_dir(home.0.path().join(".aws")).unwrap();
        home.write("config", profile);
        home
    }

    fn write(&self, file: &str, profile: &str) {
        fs::write(self.0.path().join(".aws").join(file), format!("[default]\n{profile}")).unwrap();
    }

    /// Parses assignments that are separated by commas.
    fn variables(&self, assignments: &str) -> Variables {
        let all = format!("HOME={},{assignments}", self.0.path().display());
        let pairs = all.split(',').filter_map(|pair| pair.split_once('='));
        Variables(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    fn open(&self, assignments: &str) -> Result<S3, SettingError> {
        S3::with_variables("bkt/prefix", &self.variables(assignments))
    }
}

async fn key_id(s3: &S3) -> io::Result<String> {
    Ok(s3.session.lock().await.refresh(&s3.endpoints).await?.access_key_id().to_owned())
}

#[test]
fn a_bucket_has_one_normalized_url() {
    let hosted = "s3 =\n  addressing_style = virtual";
    let services = "endpoint_url = http://a\nservices = own\n\
                    [services own]\ns3 =\n  endpoint_url = http://b";
    for (variables, profile, expected) in [
        ("AWS_ENDPOINT_URL=", "", "https://bkt.s3.us-east-1.amazonaws.com"),
        ("", "  region = cn-north-1", "https://bkt.s3.cn-north-1.amazonaws.com.cn"),
        ("AWS_REGION=a,AWS_DEFAULT_REGION=b", "region = c", "https://bkt.s3.a.amazonaws.com"),
        ("AWS_ENDPOINT_URL=HTTPS://Store.Test:443/", "", "https://store.test/bkt"),
        ("AWS_ENDPOINT_URL=http://store:9000/base/", hosted, "http://bkt.store:9000/base"),
        ("AWS_ENDPOINT_URL=http://[0::1]:80", hosted, "http://[::1]/bkt"),
        ("", services, "http://b/bkt"),
        ("", &services.replace("own]", "\"own\"]"), "http://b/bkt"),
        ("AWS_PROFILE=my own", "[profile 'my own']\nEndpoint_URL: http://a", "http://a/bkt"),
        ("AWS_USE_FIPS_ENDPOINT=0", "[DEFAULT]\nendpoint_url = http://a", "http://a/bkt"),
        ("AWS_CONFIG_FILE=$HOME/.${A}s/config,A=aw", "endpoint_url = http://a", "http://a/bkt"),
        ("AWS_ENDPOINT_URL=http://a,http_proxy=user:a^b@proxy:1", "", "http://a/bkt"),
        ("AWS_ENDPOINT_URL=http://c", services, "http://c/bkt"),
        ("AWS_ENDPOINT_URL=http://c,AWS_ENDPOINT_URL_S3=http://d", "", "http://d/bkt"),
    ] {
        let endpoints = Home::new(profile).open(variables).unwrap().endpoints;
        assert_eq!(endpoints.bucket_url("bkt", &endpoints.region).unwrap(), expected);
    }
}

#[test]
fn a_malformed_variable_is_refused_by_its_name() {
    for (name, value) in [
        ("AWS_ENDPOINT_URL", "ftp://store.test"),
        ("AWS_ENDPOINT_URL_S3", "https://store.test/?query"),
        ("AWS_ENDPOINT_URL_STS", "https://user:password@store.test"),
        ("AWS_ENDPOINT", "https://store.test"),
        ("AWS_REGION", "eu+central"),
        ("AWS_ACCESS_KEY_ID", "two words"),
        ("AWS_PROFILE", "missing"),
        ("AWS_USE_FIPS_ENDPOINT", "perhaps"),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "ftp://agent.test"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "ftp://agent.test"),
        ("AWS_SSE_KMS_KEY_ID", "two words"),
        ("AWS_SSE_KMS_KEY_ID", "unused"),
        ("AWS_SSE_CUSTOMER_KEY_BASE64", "dW51c2Vk"),
        ("HTTPS_PROXY", "socks5://user:password@proxy.test"),
    ] {
        let variables = format!("AWS_SECRET_ACCESS_KEY=secret,{name}={value}");
        let error = Home::new("").open(&variables).expect_err(name).to_string();
        assert!(error.starts_with(name) && !error.contains(value), "{error}");
    }
}

#[test]
fn a_profile_that_cannot_work_is_refused_by_its_key() {
    for (profile, name) in [
        ("no assignment", "AWS_CONFIG_FILE"),
        ("aws_access_key_id = id", "aws_access_key_id of the profile default"),
        ("s3 =\n  addressing_style: path", "AWS_CONFIG_FILE"),
        ("services = missing", "services"),
        ("ca_bundle = ~/missing", "ca_bundle"),
        ("s3 =\n  addressing_style = host", "s3.addressing_style"),
        ("role_arn = role", "role_arn"),
        ("role_arn = role\nsource_profile = missing", "source_profile"),
        ("role_arn = role\nsource_profile = default", "source_profile"),
        ("role_arn = role\ncredential_source = Vault", "credential_source"),
        ("role_arn = role\nmfa_serial = device", "mfa_serial"),
        ("sso_role_name = role", "sso_role_name"),
        ("credential_process = 'open", "credential_process"),
    ] {
        let error = Home::new(profile).open("").expect_err(profile).to_string();
        assert!(error.starts_with(name), "{error}");
    }
}

#[test]
fn sources_of_credentials_have_the_precedence_of_the_aws_cli() {
    let web = "AWS_WEB_IDENTITY_TOKEN_FILE=/token,AWS_ROLE_ARN=role";
    let container = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/id";
    let role = format!("{KEYS}role_arn = role\nsource_profile = default");
    for (variables, profile, expected) in [
        ("AWS_ACCESS_KEY_ID=id,AWS_SECRET_ACCESS_KEY=secret", role.as_str(), "AWS_ACCESS_KEY_ID"),
        (web, &role, "role_arn of the profile default"),
        (web, KEYS, "AWS_WEB_IDENTITY_TOKEN_FILE"),
        (container, KEYS, "aws_access_key_id of the profile default"),
        (container, "", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
    ] {
        let home = Home::new(profile);
        let variables = home.variables(variables);
        let files = Files::read(&variables).unwrap();
        let source = Source::select(&Config::new(variables, files).unwrap()).unwrap();
        assert_eq!(source.origin, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rewritten_credentials_file_is_used_once_it_is_complete() {
    let home = Home::new("");
    home.write("credentials", KEYS);
    let s3 = home.open("").unwrap();
    for (rest, expected) in [("", "id"), ("aws_secret_access_key = secret", "new")] {
        home.write("credentials", &format!("aws_access_key_id = new\n{rest}"));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(key_id(&s3).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn a_credential_process_runs_without_a_shell_and_its_output_is_validated() {
    let run = async |id: &str| {
        let output = format!(r#"'{{"Version":1,"SecretAccessKey":"s","AccessKeyId":"'{id}'"}}'"#);
        let home = Home::new(&format!("credential_process = echo {output}"));
        key_id(&home.open("").unwrap()).await
    };
    assert_eq!(run("$HOME").await.unwrap(), "$HOME");
    let error = run("two words").await.unwrap_err().to_string();
    assert!(error.contains("credential_process") && error.contains("one word"), "{error}");
}

/// Returns the key id that `cache` gives, if a fetch would return `issued`: an id, and its lifetime
/// in minutes.
async fn cached_id(cache: &mut Cache, issued: Option<(&str, u64)>) -> Option<String> {
    let fetch = Box::pin(async move {
        let (id, minutes) = issued.ok_or(io::ErrorKind::ConnectionRefused)?;
        let expiry = SystemTime::now() + Duration::from_mins(minutes);
        Ok(Credentials::new(id, "secret", None, Some(expiry), "test"))
    });
    Some(cache.get(fetch).await.ok()?.access_key_id().to_owned())
}

#[tokio::test(start_paused = true)]
async fn credentials_are_renewed_early_and_outlast_an_outage_of_their_source() {
    let mut cache = Cache::default();
    for (wait_minutes, is_refused, issued, expected) in [
        (0, false, Some(("a", 60)), Some("a")),
        (29, false, Some(("b", 60)), Some("a")),
        (2, false, Some(("b", 60)), Some("b")),
        (31, false, None, Some("b")),
        (0, true, Some(("c", 0)), Some("b")),
        (1, true, Some(("c", 0)), Some("c")),
        (0, false, None, None),
    ] {
        sleep(Duration::from_mins(wait_minutes)).await;
        if is_refused {
            cache.on_refused();
        }
        assert_eq!(cached_id(&mut cache, issued).await.as_deref(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn credentials_outlast_an_empty_missing_or_unreadable_file() {
    let home = Home::new("");
    home.write("credentials", KEYS);
    let s3 = home.open("AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1:1").unwrap();
    let path = home.0.path().join(".aws/credentials");
    for damage in [|path| fs::write(path, ""), fs::remove_file, fs::create_dir] {
        damage(&path).unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!(key_id(&s3).await.unwrap(), "id");
    }
}

#[tokio::test(start_paused = true)]
async fn a_file_that_hangs_does_not_hang_the_requests() {
    let web = "role_arn = role\nweb_identity_token_file = ~/.aws/token";
    for (profile, file, wait_s, expected) in
        [(KEYS, "credentials", 1, Some("id")), (web, "token", 0, None)]
    {
        let home = Home::new(profile);
        let s3 = home.open("AWS_ENDPOINT_URL=http://127.0.0.1:1").unwrap();
        let path = home.0.path().join(".aws").join(file);
        assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
        advance(Duration::from_secs(wait_s)).await;
        // The read lasts until the writer is dropped.
        let (first, _writer) = tokio::join!(key_id(&s3), async {
            let writer = fs::File::create(&path).unwrap();
            advance(Duration::from_mins(1)).await;
            writer
        });
        assert_eq!(first.ok().as_deref(), expected);
        advance(Duration::from_secs(1)).await;
        assert_eq!(key_id(&s3).await.ok().as_deref(), expected);
    }
}

/// Returns a bucket whose store gives the same response to its first five requests, with a `pause`
/// after each line of the body.
async fn answering(home: &Home, status: u16, body: String, pause: Duration) -> S3 {
    answering_with(home, status, move |_| body.clone(), pause).await
}

/// Does the same as [`answering`], but computes each body from the first line of the request.
async fn answering_with(
    home: &Home,
    status: u16,
    respond: impl Fn(&str) -> String + Send + 'static,
    pause: Duration,
) -> S3 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("AWS_ENDPOINT_URL=http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        for _ in 0..5 {
            let (reader, mut writer) = listener.accept().await?.0.into_split();
            let mut lines = BufReader::new(reader).lines();
            let request = lines.next_line().await?.unwrap_or_default();
            let body = respond(&request);
            while lines.next_line().await?.is_some_and(|line| !line.is_empty()) {}
            let head = format!(
                "HTTP/1.1 {status} \r\nconnection: close\r\netag: a\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            writer.write_all(head.as_bytes()).await?;
            for line in body.split_inclusive('\n') {
                writer.write_all(line.as_bytes()).await?;
                sleep(pause).await;
            }
        }
        io::Result::Ok(())
    });
    home.open(&endpoint).unwrap()
}

/// Returns a page of a listing with an object for each character of `names`, and with `elements`.
fn page(names: &str, elements: &str) -> String {
    let object = |name| {
        format!(
            "<Contents><Key>prefix/{name}</Key><Size>1</Size>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        )
    };
    let objects: String = names.chars().map(object).collect();
    format!("<ListBucketResult>{elements}{objects}</ListBucketResult>")
}

const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";
const NOT_TRUNCATED: &str = "<IsTruncated>false</IsTruncated>";
const EMPTY_TOKEN: &str = "<NextContinuationToken></NextContinuationToken>";

/// Lists a bucket whose store responds with `first`, and with `second` if the request has `query`.
/// Returns the concatenated names.
async fn list_pages(first: String, query: &'static str, second: String) -> io::Result<String> {
    let respond =
        move |request: &str| if request.contains(query) { &second } else { &first }.clone();
    let home = Home::new(KEYS);
    let s3 = answering_with(&home, 200, respond, Duration::ZERO).await;
    Ok(s3.list(None, &Activity::default()).await?.into_iter().map(|(name, _)| name).collect())
}

#[tokio::test]
async fn a_listing_ends_at_a_last_page_with_an_empty_token() {
    let first = page("ab", &format!("{TRUNCATED}<NextContinuationToken>t</NextContinuationToken>"));
    for elements in [format!("{NOT_TRUNCATED}{EMPTY_TOKEN}"), EMPTY_TOKEN.to_owned()] {
        let listed = list_pages(first.clone(), "continuation-token=t", page("c", &elements));
        assert_eq!(listed.await.unwrap(), "abc");
    }
}

#[tokio::test]
async fn a_truncated_page_without_a_token_is_continued_after_its_last_key() {
    let full = "b".repeat(MAX_PAGE_KEYS);
    let with_empty_token = format!("{TRUNCATED}{EMPTY_TOKEN}");
    for (names, elements) in [("ab", TRUNCATED), ("ab", &with_empty_token), (&full, "")] {
        let second = page("c", NOT_TRUNCATED);
        let listed = list_pages(page(names, elements), "start-after=prefix%2Fb", second);
        assert_eq!(listed.await.unwrap(), format!("{names}c"));
    }
}

#[tokio::test]
async fn a_listing_that_may_be_incomplete_fails() {
    for (first, second, why) in [
        // The store ignores `start-after`.
        (page("ab", TRUNCATED), page("ab", TRUNCATED), "may be incomplete"),
        // The store lists in another order than that of the keys.
        (page("ca", TRUNCATED), page("", NOT_TRUNCATED), "may be incomplete"),
        (page("", TRUNCATED), page("", NOT_TRUNCATED), "may be incomplete"),
        ("<html><body>Log in</body></html>".to_owned(), String::new(), "not a listing"),
    ] {
        let error = list_pages(first, "start-after", second).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn an_error_has_only_the_code_and_the_message_of_the_response() {
    let body = "<Error><Code>ExpiredToken</Code><Message>Too old</Message>\
                <Token-0>hidden</Token-0><Region>other</Region></Error>";
    let home = Home::new(KEYS);
    let s3 = answering(&home, 400, body.into(), Duration::ZERO).await;
    let error = s3.get("a/b", &Activity::default()).await.unwrap_err().to_string();
    assert!(error.contains("ExpiredToken: Too old") && !error.contains("hidden"), "{error}");
    assert_eq!(s3.session.lock().await.region, "other");
}

#[tokio::test]
async fn a_repeated_continuation_token_fails_the_listing() {
    let body = "<ListBucketResult><NextContinuationToken>a</NextContinuationToken>\
                </ListBucketResult>";
    let home = Home::new(KEYS);
    let s3 = answering(&home, 200, body.into(), Duration::ZERO).await;
    let error = s3.list(None, &Activity::default()).await.unwrap_err().to_string();
    assert!(error.contains("repeated a continuation token"), "{error}");
}

#[tokio::test]
async fn a_listing_ends_at_its_memory_limit() {
    let body = "<ListBucketResult><NextContinuationToken>a</NextContinuationToken>\
                <Contents><Key>k</Key><Size>1</Size>\
                <LastModified>2026-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    let home = Home::new(KEYS);
    let s3 = answering(&home, 200, body.into(), Duration::ZERO).await;
    // The first page exceeds this limit only if both its object and its token count.
    let max_bytes = 2 * ENTRY_OVERHEAD_BYTES;
    let error = s3.list_all(&Path::default(), max_bytes, &Activity::default()).await.unwrap_err();
    assert!(error.to_string().contains("has not ended after 1 objects"), "{error}");
}

#[tokio::test]
async fn a_trickled_response_to_an_upload_is_no_progress() {
    let home = Home::new(KEYS);
    let s3 = answering(&home, 200, "\n".repeat(300), Duration::from_millis(10)).await;
    let activity = Activity::default();
    let put = s3.put("a/b", Bytes::new(), &activity);
    let error = activity.watch(Duration::from_millis(300), put).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::TimedOut);
}
