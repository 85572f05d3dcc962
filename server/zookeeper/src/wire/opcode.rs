//! The opcodes of ZooKeeper's requests, which are also the types of the transactions in its log.

pub(crate) const CLOSE_SESSION: i32 = -11;
pub(crate) const CREATE_SESSION: i32 = -10;
pub(crate) const ERROR: i32 = -1;
pub(crate) const CREATE: i32 = 1;
pub(crate) const DELETE: i32 = 2;
pub(crate) const EXISTS: i32 = 3;
pub(crate) const GET_DATA: i32 = 4;
pub(crate) const SET_DATA: i32 = 5;
pub(crate) const GET_ACL: i32 = 6;
pub(crate) const SET_ACL: i32 = 7;
pub(crate) const GET_CHILDREN: i32 = 8;
pub(crate) const SYNC: i32 = 9;
pub(crate) const PING: i32 = 11;
pub(crate) const GET_CHILDREN2: i32 = 12;
pub(crate) const CHECK: i32 = 13;
pub(crate) const MULTI: i32 = 14;
pub(crate) const CREATE2: i32 = 15;
pub(crate) const RECONFIG: i32 = 16;
pub(crate) const CHECK_WATCHES: i32 = 17;
pub(crate) const REMOVE_WATCHES: i32 = 18;
pub(crate) const CREATE_CONTAINER: i32 = 19;
pub(crate) const DELETE_CONTAINER: i32 = 20;
pub(crate) const CREATE_TTL: i32 = 21;
pub(crate) const MULTI_READ: i32 = 22;
pub(crate) const AUTH: i32 = 100;
pub(crate) const SET_WATCHES: i32 = 101;
pub(crate) const SASL: i32 = 102;
pub(crate) const GET_EPHEMERALS: i32 = 103;
pub(crate) const GET_ALL_CHILDREN_NUMBER: i32 = 104;
pub(crate) const SET_WATCHES2: i32 = 105;
pub(crate) const ADD_WATCH: i32 = 106;
pub(crate) const WHO_AM_I: i32 = 107;
/// Tenure's own opcode, for `tenure zk import`. The body is a buffer with an
/// [`ImportStep`](tenure_store::znodes::ImportStep).
pub(crate) const IMPORT: i32 = 0x7e01;

/// Returns ZooKeeper's abbreviation for an operation, as it appears in the response to `cons`.
pub(crate) fn abbreviation(opcode: i32) -> &'static str {
    match opcode {
        0 => "SESS",
        CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL => "CREA",
        DELETE => "DELE",
        EXISTS => "EXIS",
        GET_DATA => "GETD",
        SET_DATA => "SETD",
        GET_ACL => "GETA",
        SET_ACL => "SETA",
        GET_CHILDREN | GET_CHILDREN2 => "GETC",
        SYNC => "SYNC",
        PING => "PING",
        MULTI => "MULT",
        MULTI_READ => "MLTR",
        SET_WATCHES | SET_WATCHES2 => "SETW",
        ADD_WATCH => "ADDW",
        CHECK_WATCHES => "CHKW",
        REMOVE_WATCHES => "REMW",
        GET_EPHEMERALS => "GETE",
        GET_ALL_CHILDREN_NUMBER => "GETACN",
        _ => "NA",
    }
}

/// Returns the name of an operation in logs and metrics, as in ZooKeeper's API.
pub(crate) fn name(opcode: i32) -> &'static str {
    match opcode {
        CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL => "create",
        DELETE => "delete",
        EXISTS => "exists",
        GET_DATA => "getData",
        SET_DATA => "setData",
        GET_ACL => "getACL",
        SET_ACL => "setACL",
        GET_CHILDREN | GET_CHILDREN2 => "getChildren",
        SYNC => "sync",
        MULTI => "multi",
        MULTI_READ => "multiRead",
        RECONFIG => "reconfig",
        SET_WATCHES | SET_WATCHES2 => "setWatches",
        ADD_WATCH => "addWatch",
        CHECK_WATCHES => "checkWatches",
        REMOVE_WATCHES => "removeWatches",
        GET_EPHEMERALS => "getEphemerals",
        GET_ALL_CHILDREN_NUMBER => "getAllChildrenNumber",
        AUTH => "auth",
        SASL => "sasl",
        WHO_AM_I => "whoAmI",
        CLOSE_SESSION => "closeSession",
        IMPORT => "import",
        _ => "unknown",
    }
}

/// Whether ZooKeeper's statistics count a request as an update, rather than as a read.
pub(crate) fn is_update(opcode: i32) -> bool {
    let is_create = matches!(opcode, CREATE | CREATE2 | CREATE_CONTAINER | CREATE_TTL);
    is_create || matches!(opcode, DELETE | SET_DATA | SET_ACL | MULTI | CLOSE_SESSION | IMPORT)
}
