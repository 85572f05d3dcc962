//! Tests that serde's enum and struct representations, and types from common crates, survive
//! commands, snapshots and backups.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::CString;
use std::net::{IpAddr, SocketAddr};

use chrono::{DateTime, NaiveDate, Utc};
use serde::{Deserialize, Serialize};
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Context, Member, SessionId, StateMachine};
use url::Url;
use uuid::Uuid;

use crate::cluster::{in_time, propose, propose_until_compacted, read};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Device {
    ip: IpAddr,
    socket: SocketAddr,
    id: Uuid,
    seen: DateTime<Utc>,
    page: Url,
    by_day: HashMap<NaiveDate, HashSet<Uuid>>,
    by_slot: BTreeMap<(u8, Option<i64>), f64>,
    /// A field that serde serializes as bytes.
    serial: CString,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Internal {
    Wired(Box<Device>),
    /// A variant that cannot be read back: serde can serialize a `u128` in a tagged enum, but not
    /// deserialize it.
    Metered {
        bytes: u128,
    },
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", content = "content")]
enum Adjacent {
    Wired(Device),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Address(IpAddr),
    Device(Box<Device>),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
enum Item {
    Plain(Device, u128, i128),
    Internal(Internal),
    Adjacent(Adjacent),
    Untagged(Untagged),
    Flattened {
        owner: Uuid,
        #[serde(flatten)]
        device: Device,
    },
}

#[derive(Clone, Serialize, Deserialize)]
enum Command {
    Add(Vec<Item>),
    AddUnreadable,
}

#[derive(Default, Serialize, Deserialize)]
struct Inventory {
    items: Vec<Item>,
}

impl StateMachine for Inventory {
    type Command = Command;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, command: &Command) {
        match command {
            Command::Add(items) => self.items.extend_from_slice(items),
            Command::AddUnreadable => self.items.push(UNREADABLE),
        }
    }

    tenure_runtime::serde_snapshots!();
}

const UNREADABLE: Item = Item::Internal(Internal::Metered { bytes: 1 });

fn items() -> Vec<Item> {
    let ids: HashSet<Uuid> = (0..9).map(Uuid::from_u128).collect();
    let device = Device {
        ip: "10.0.0.1".parse().unwrap(),
        socket: "[::1]:80".parse().unwrap(),
        id: Uuid::max(),
        seen: "2026-12-30T09:00:00.123456789Z".parse().unwrap(),
        page: "https://example.com/a?b".parse().unwrap(),
        by_day: NaiveDate::default().iter_days().take(9).map(|day| (day, ids.clone())).collect(),
        by_slot: [((1, None), 0.1), ((1, Some(-1)), f64::INFINITY)].into(),
        serial: c"\xff\x01".into(),
    };
    vec![
        Item::Plain(device.clone(), u128::MAX, i128::MIN),
        Item::Internal(Internal::Wired(device.clone().into())),
        Item::Adjacent(Adjacent::Wired(device.clone())),
        Item::Untagged(Untagged::Address(device.ip)),
        Item::Untagged(Untagged::Device(device.clone().into())),
        Item::Flattened { owner: Uuid::nil(), device },
    ]
}

async fn start(cluster: &Cluster) -> Member<Inventory> {
    let options = cluster.options(0).snapshot_entries(16).catch_up_entries(0);
    Member::start(options, Inventory::default()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn all_representations_survive_a_command_a_snapshot_and_a_backup() {
    let cluster = Cluster::new(1, 1);
    let member = start(&cluster).await;
    member.propose(Command::Add(items())).await.unwrap();
    propose_until_compacted(&member, Command::Add(Vec::new())).await;
    let member = start(&cluster).await;
    assert_eq!(read(&member, |it| it.items.clone()).await, items());

    let mut backup = Vec::new();
    member.backup(&mut backup).await.unwrap();
    let restored = Cluster::new(2, 1);
    tenure_runtime::restore(&restored.options(0), Inventory::default(), &backup[..]).await.unwrap();
    assert_eq!(read(&start(&restored).await, |it| it.items.clone()).await, items());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_does_not_load_replaces_no_log_and_becomes_no_backup() {
    let cluster = Cluster::new(1, 1);
    let member = start(&cluster).await;
    propose(&member, Command::AddUnreadable).await;
    member.backup(&mut Vec::new()).await.unwrap_err();
    let error = in_time(member.stopped()).await.unwrap_err().to_string();
    assert!(error.contains("`items[0].Internal`") && error.contains("u128"), "{error}");
    assert_eq!(read(&start(&cluster).await, |it| it.items.clone()).await, [UNREADABLE]);
}

#[test]
fn a_state_that_is_saved_by_hand_is_checked_too() {
    let mut bytes = Vec::new();
    let error =
        tenure_runtime::save_with_serde::<Vec<Item>>(&[&UNREADABLE], &mut bytes).unwrap_err();
    assert!(error.to_string().contains("`[0].Internal`"), "{error}");
    assert!(bytes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_command_that_does_not_decode_is_rejected_with_its_path() {
    let cluster = Cluster::new(1, 1);
    let member = start(&cluster).await;
    let error = member.propose(Command::Add(vec![UNREADABLE])).await.unwrap_err().to_string();
    assert!(error.contains("`Add[0].Internal`") && error.contains("u128"), "{error}");
}

#[test]
fn a_session_id_is_a_string_in_json() {
    let id: SessionId = "00000009000000000000000a000000000000000b".parse().unwrap();
    let json = serde_json::to_string(&id).unwrap();
    assert_eq!(json, r#""00000009000000000000000a000000000000000b""#);
    assert_eq!(serde_json::from_str::<SessionId>(&json).unwrap(), id);
    assert!("no id".parse::<SessionId>().is_err());
}
