//! The generated code: messages, clients and services of etcd v3, from `proto/`.

/// Key-value pairs and watch events (`mvccpb`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]
pub mod mvccpb {
    include!("generated/mvccpb.rs");
}

/// Permissions and user options (`authpb`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]
pub mod authpb {
    include!("generated/authpb.rs");
}

/// Requests, responses and services (`etcdserverpb`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]
pub mod etcdserverpb {
    include!("generated/etcdserverpb.rs");
}

/// The Lock service and its messages (`v3lockpb`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]
pub mod v3lockpb {
    include!("generated/v3lockpb.rs");
}

/// The Election service and its messages (`v3electionpb`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]
pub mod v3electionpb {
    include!("generated/v3electionpb.rs");
}

/// Tenure's own service for operators, and its messages (`tenurepb`).
#[allow(missing_docs, unreachable_pub, unused_qualifications, clippy::pedantic)]
pub mod tenurepb {
    include!("generated/tenurepb.rs");
}
