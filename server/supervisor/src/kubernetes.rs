//! Reads a declaration from a StatefulSet, through the Kubernetes API.
//!
//! The StatefulSet is read, rather than a ConfigMap, because it is the object that starts and stops
//! the pods. A member that receives SIGTERM can therefore tell at once whether it is still
//! declared.

use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use tenure_net::tls::{Tls, TlsProtocol, TlsSettings};
use tenure_net::{Url, socket};

use crate::declaration::{Declaration, DeclaredMember, MAX_MEMBERS};
use crate::http;

/// The directory in which the kubelet mounts the credentials of the pod's service account.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The annotation of the StatefulSet that holds a [`Recovery`](crate::Recovery) in JSON.
const RECOVERY_ANNOTATION: &str = "tenure/recovery";

/// The StatefulSet to which this process's pod belongs.
pub struct StatefulSet {
    name: String,
    namespace: String,
    own: DeclaredMember,
    api_server: Url,
    tls: Arc<Tls>,
}

impl StatefulSet {
    /// Prepares to read the StatefulSet `name` with the pod's service account. The peer URLs of the
    /// other pods are derived from that of `own`, whose host must begin with the pod's name.
    ///
    /// # Errors
    ///
    /// Returns a message for the operator if the process is not in a pod of that StatefulSet, or
    /// has no service account token.
    pub fn from_pod(name: &str, own: DeclaredMember) -> Result<StatefulSet, String> {
        if own.name.rsplit_once('-').is_none_or(|(set, _)| set != name) {
            return Err(format!("--name must be the pod's name, such as {name}-0"));
        }
        if !own.peer_url.contains(&format!("://{}.", own.name)) {
            return Err(format!(
                "--initial-advertise-peer-urls must have the pod's DNS name, {}.SERVICE",
                own.name
            ));
        }
        let variable =
            |name| std::env::var(name).map_err(|_| format!("{name} is not set: this is not a pod"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let api_server = format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT")?)
            .parse()
            .map_err(|error| format!("KUBERNETES_SERVICE_HOST: {error}"))?;
        let namespace = read_credential("namespace")?;
        let mut settings = TlsSettings::default();
        settings.trusted_ca_file = Some(Path::new(SERVICE_ACCOUNT).join("ca.crt"));
        let mut protocol = TlsProtocol::default();
        // The API server's certificate only has to satisfy Go.
        protocol.strict_certificates = false;
        let tls = Tls::for_urls(&settings, &protocol, &[]).map_err(|error| error.to_string())?;
        Ok(StatefulSet { name: name.to_owned(), namespace, own, api_server, tls })
    }

    /// Reads the current declaration. Has no timeout.
    ///
    /// # Errors
    ///
    /// Returns a message for the operator if the request fails or the annotation is invalid.
    pub async fn read(&self) -> Result<Declaration, String> {
        to_declaration(&self.get_object().await?, &self.name, &self.own)
    }

    /// Checks that no undeclared pod has a volume claim that is older than this pod's. Claims are
    /// created in the order of the pods, so this pod's volume would then be a replacement.
    ///
    /// `declaration` must be the one whose members have all reported empty volumes. The StatefulSet
    /// may have grown since, by pods that nobody has asked.
    ///
    /// # Errors
    ///
    /// Returns a message for the operator if there is such a claim, or if a request fails.
    pub async fn check_no_earlier_volumes(&self, declaration: &Declaration) -> Result<(), String> {
        let StatefulSet { name, namespace, own, .. } = self;
        let object = self.get_object().await?;
        let labels = object["spec"]["selector"]["matchLabels"].as_object().into_iter().flatten();
        let labels: Vec<_> = labels
            .filter_map(|(key, value)| Some(format!("{key}%3D{}", value.as_str()?)))
            .collect();
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
        let claims = self.get(&format!("{path}?labelSelector={}", labels.join(","))).await?;
        match earlier_claim(&claims, name, &own.name, declaration) {
            None => Ok(()),
            Some(claim) => Err(format!(
                "the volume claim {claim} may have the data of an earlier cluster. Scale up to use \
                 that data, or delete the claim to give it up"
            )),
        }
    }

    async fn get_object(&self) -> Result<Value, String> {
        let StatefulSet { name, namespace, .. } = self;
        self.get(&format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}")).await
    }

    async fn get(&self, path: &str) -> Result<Value, String> {
        let StatefulSet { api_server, tls, .. } = self;
        // The kubelet rotates the token.
        let token = read_credential("token")?;
        let request = async {
            let socket = socket::connect(api_server).await?;
            http::get(socket, api_server, tls, path, Some(&token)).await
        };
        let (code, body) = request.await.map_err(|error| format!("{api_server}: {error}"))?;
        let object: Value = serde_json::from_slice(&body).unwrap_or_default();
        if !code.is_success() {
            let message = object["message"].as_str().unwrap_or_default();
            return Err(format!("the Kubernetes API responded {code}: {message}"));
        }
        Ok(object)
    }
}

/// Returns the name of a claim in the list `claims` that belongs to an undeclared pod of the
/// StatefulSet `set`, and is older than a claim of the pod `own`.
fn earlier_claim<'a>(
    claims: &'a Value,
    set: &str,
    own: &str,
    declaration: &Declaration,
) -> Option<&'a str> {
    // A claim's name is TEMPLATE-SET-ORDINAL. Its time is in UTC, so it can be compared as text.
    let parse = |claim: &'a Value| {
        let name = claim["metadata"]["name"].as_str()?;
        let created = claim["metadata"]["creationTimestamp"].as_str()?;
        let ordinal: u64 = name.rsplit_once('-')?.1.parse().ok()?;
        let pod = format!("{set}-{ordinal}");
        name.ends_with(&pod).then_some((name, pod, created))
    };
    let mut claims = claims["items"].as_array()?.iter().filter_map(parse);
    let own_claims = claims.clone().filter(|(_, pod, _)| pod == own);
    let own_created = own_claims.map(|(.., created)| created).max()?;
    let (name, ..) =
        claims.find(|(_, pod, created)| !declaration.contains(pod) && *created < own_created)?;
    Some(name)
}

fn read_credential(name: &str) -> Result<String, String> {
    match std::fs::read_to_string(Path::new(SERVICE_ACCOUNT).join(name)) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) => Err(format!(
            "cannot read {SERVICE_ACCOUNT}/{name}: {error}. Set automountServiceAccountToken"
        )),
    }
}

fn to_declaration(object: &Value, name: &str, own: &DeclaredMember) -> Result<Declaration, String> {
    let replicas = object["spec"]["replicas"].as_u64().filter(|&count| count <= MAX_MEMBERS as u64);
    let replicas = replicas.ok_or(format!("spec.replicas must be from 0 to {MAX_MEMBERS}"))?;
    let first = object["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
    let member = |ordinal| {
        let name = format!("{name}-{ordinal}");
        let peer_url = own.peer_url.replacen(&own.name, &name, 1);
        DeclaredMember::new(name, peer_url)
    };
    let annotation = object["metadata"]["annotations"][RECOVERY_ANNOTATION].as_str();
    let recovery = annotation.map(serde_json::from_str).transpose();
    Ok(Declaration {
        members: (first..first.saturating_add(replicas)).map(member).collect(),
        recovery: recovery.map_err(|error| format!("annotation {RECOVERY_ANNOTATION}: {error}"))?,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(name: &str) -> DeclaredMember {
        // The namespace happens to have the name of a pod.
        DeclaredMember::new(name.to_owned(), format!("http://{name}.db.db-1:2380"))
    }

    #[test]
    fn only_an_older_claim_of_an_undeclared_pod_prevents_a_bootstrap() {
        let declaration = Declaration { members: vec![pod("db-0"), pod("db-1")], recovery: None };
        let claim = |name, time| json!({"metadata": {"name": name, "creationTimestamp": time}});
        for (name, time, prevents) in [
            ("data-db-2", "2025", true),
            ("data-db-2", "2026", false),
            ("data-db-1", "2025", false),
            ("data-other-2", "2025", false),
        ] {
            let claims = json!({"items": [claim("data-db-0", "2026"), claim(name, time)]});
            assert_eq!(earlier_claim(&claims, "db", "db-0", &declaration).is_some(), prevents);
        }
    }

    #[test]
    fn pods_and_the_annotation_become_the_declaration() {
        let mut object = json!({
            "metadata": {"annotations": {"tenure/recovery": r#"{"number":2,"from":"backup"}"#}},
            "spec": {"replicas": 2, "ordinals": {"start": 1}},
        });
        let declaration = to_declaration(&object, "db", &pod("db-1")).unwrap();
        assert_eq!(declaration.members, [pod("db-1"), pod("db-2")]);
        assert_eq!(declaration.recovery.unwrap().number, 2);

        // Ignoring a mistyped restore would bootstrap an empty cluster.
        object["metadata"]["annotations"]["tenure/recovery"] = "backup".into();
        assert!(to_declaration(&object, "db", &pod("db-1")).is_err());
        assert!(to_declaration(&Value::Null, "db", &pod("db-1")).is_err());
    }
}
