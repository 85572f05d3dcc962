//! The URL of a bucket, from the endpoint, the region and the addressing style.

use std::net::Ipv4Addr;

use reqwest::Url;

use super::config::{Config, Setting, parse_url};
use crate::point::SettingError;

const DEFAULT_REGION: &str = "us-east-1";

/// The domains of Amazon's partitions other than `amazonaws.com`, by the prefix of their regions.
const PARTITIONS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The variant of Amazon's endpoints.
#[derive(Clone, Copy)]
pub(super) struct Variant {
    pub(super) is_fips: bool,
    pub(super) is_dual_stack: bool,
}

/// The locations of the store and of its Security Token Service (STS).
pub(super) struct Endpoints {
    /// The configured region. The bucket may turn out to be in another one.
    pub(super) region: String,
    pub(super) sts: Option<Url>,
    pub(super) sts_variant: Variant,
    s3: Option<Url>,
    s3_variant: Variant,
    is_accelerated: bool,
    /// Whether a bucket's name goes into the host name if it can, rather than into the path.
    is_virtual_hosted: bool,
}

impl Endpoints {
    pub(super) fn new(config: &Config) -> Result<Endpoints, SettingError> {
        let is_on = |setting: Option<Setting>| setting.map_or(Ok(false), Setting::boolean);
        let variables = &config.variables;
        let s3 = config.endpoint_url("s3")?;
        // Other programs read these two. Ignoring them would send the backup to the wrong place.
        if let Some(other) = variables.get("AWS_ENDPOINT")
            && s3.is_none()
        {
            return Err(other.error("is not read; set AWS_ENDPOINT_URL"));
        }
        if is_on(variables.get("AWS_VIRTUAL_HOSTED_STYLE_REQUEST"))? {
            return Err(SettingError::new(
                "AWS_VIRTUAL_HOSTED_STYLE_REQUEST is not read; set s3.addressing_style in the \
                 profile, and an endpoint without the bucket",
            ));
        }
        let is_virtual_hosted = match config.s3_key("addressing_style") {
            None => s3.is_none(),
            Some(style) => match style.value.as_str() {
                "auto" => s3.is_none(),
                "path" => false,
                "virtual" => true,
                _ => return Err(style.error("must be auto, path or virtual")),
            },
        };
        let region =
            variables.get("AWS_REGION").or_else(|| config.get("AWS_DEFAULT_REGION", "region"));
        let region = region.map(Setting::region).transpose()?.filter(|it| it != "aws-global");
        let is_fips = is_on(config.get("AWS_USE_FIPS_ENDPOINT", "use_fips_endpoint"))?;
        let dual_stack = config.get("AWS_USE_DUALSTACK_ENDPOINT", "use_dualstack_endpoint");
        let s3_dual_stack = config.s3_key("use_dualstack_endpoint").or(dual_stack.clone());
        Ok(Endpoints {
            region: region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            sts: config.endpoint_url("sts")?,
            sts_variant: Variant { is_fips, is_dual_stack: is_on(dual_stack)? },
            s3,
            s3_variant: Variant { is_fips, is_dual_stack: is_on(s3_dual_stack)? },
            is_accelerated: is_on(config.s3_key("use_accelerate_endpoint"))?,
            is_virtual_hosted,
        })
    }

    /// Returns the URL of a bucket, without a final slash. It is normalized, so that the host that
    /// is signed is the host that is sent.
    pub(super) fn bucket_url(&self, bucket: &str, region: &str) -> Result<String, SettingError> {
        let invalid = || {
            SettingError::new(format!(
                "the bucket {bucket} in the region {region} has no valid URL; check AWS_REGION"
            ))
        };
        let store = self.s3.clone().or_else(|| parse_url(&self.amazon_url(region)));
        let store = store.ok_or_else(invalid)?;
        let scheme = store.scheme();
        let authority = store.authority();
        let path = store.path().trim_end_matches('/');
        let url = if self.is_virtual_hosted && can_be_subdomain(bucket, &store) {
            format!("{scheme}://{bucket}.{authority}{path}")
        } else {
            format!("{scheme}://{authority}{path}/{bucket}")
        };
        parse_url(&url).map(|_| url).ok_or_else(invalid)
    }

    fn amazon_url(&self, region: &str) -> String {
        let partition = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix));
        let domain = partition.map_or("amazonaws.com", |(_, domain)| domain);
        let dual_stack = if self.s3_variant.is_dual_stack { ".dualstack" } else { "" };
        if self.s3_variant.is_fips {
            format!("https://s3-fips{dual_stack}.{region}.{domain}")
        } else if self.is_accelerated {
            format!("https://s3-accelerate{dual_stack}.{domain}")
        } else {
            format!("https://s3{dual_stack}.{region}.{domain}")
        }
    }
}

fn can_be_subdomain(bucket: &str, store: &Url) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
    };
    // A wildcard certificate covers only one label.
    let has_valid_labels =
        if store.scheme() == "https" { is_label(bucket) } else { bucket.split('.').all(is_label) };
    has_valid_labels
        && store.domain().is_some()
        && (3..=63).contains(&bucket.len())
        && bucket.parse::<Ipv4Addr>().is_err()
}
