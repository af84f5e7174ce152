//! Who answers a command. What needs the state of a connection or of a server is only named here:
//! the server matches on these names without a default, so none can be left without an answer.

use super::arguments::{Call, Clock, Parsed};
use super::executor::Executor;
use super::op::Op;
use super::operation::Level;
use super::words::Words;
use crate::Reply;
use crate::channels::Kind;
use bytes::Bytes;

/// What is done with a request.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// It becomes an operation on keys.
    Parse(Parser),
    /// Its reply follows from the arguments behind its name.
    Answer(fn(&[Bytes]) -> Reply),
    /// The server answers it at once.
    Local(Local),
    /// The server answers it after it has asked others.
    Remote(Remote),
    /// It begins, guards or ends a transaction, or ends the connection.
    Control(Control),
    /// It runs Lua. True: that may only read.
    Script(Script, bool),
    /// Only its subcommands do something.
    Container,
    /// It is about an index, and so about all groups.
    Search(Search),
}

/// Commands on indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// `FT.AGGREGATE`.
    Aggregate,
    /// `FT.CREATE`.
    Create,
    /// `FT.CURSOR`.
    Cursor,
    /// `FT.DROPINDEX`.
    Drop,
    /// `FT.INFO`.
    Info,
    /// `FT._LIST`.
    List,
    /// `FT.SEARCH`.
    Search,
}

/// What the first argument of a command that runs Lua is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// `EVAL`: the script.
    Source,
    /// `EVALSHA`: its SHA-1.
    Digest,
    /// `FCALL`: the name of a function.
    Function,
}

/// What [`Local::Kill`] ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Killed {
    /// `SCRIPT KILL`.
    Scripts,
    /// `FUNCTION KILL`.
    Functions,
}

/// Subcommands of `SCRIPT` and `FUNCTION`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// `FUNCTION DELETE`.
    FunctionDelete,
    /// `FUNCTION DUMP`.
    FunctionDump,
    /// `FUNCTION FLUSH`.
    FunctionFlush,
    /// `FUNCTION LIST`.
    FunctionList,
    /// `FUNCTION LOAD`.
    FunctionLoad,
    /// `FUNCTION RESTORE`.
    FunctionRestore,
    /// `FUNCTION STATS`.
    FunctionStats,
    /// `SCRIPT EXISTS`.
    ScriptExists,
    /// `SCRIPT FLUSH`.
    ScriptFlush,
    /// `SCRIPT LOAD`.
    ScriptLoad,
}

/// Makes operations of the requests for one command.
#[derive(Clone, Copy, Debug)]
pub struct Parser {
    pub(super) name: &'static str,
    /// Words of the name.
    pub(super) words: usize,
    pub(super) level: Level,
    pub(super) form: Form,
}

/// The form in which a request travels.
#[derive(Clone, Copy, Debug)]
pub(super) enum Form {
    /// The operation that this function makes of it.
    Typed(fn(Call) -> Parsed<Op>),
    /// Its words.
    Words(Executor),
}

impl Parser {
    /// The feature level from which on a group takes every form of the command.
    pub fn level(&self) -> u32 {
        self.level.0
    }

    /// The operation of a request, name included, whose number of arguments the row allows.
    ///
    /// # Errors
    /// The reply that says what is wrong with the arguments.
    pub fn parse(&self, request: &[Bytes], clock: Clock) -> Result<Op, Reply> {
        let (name, args) = (self.name, &request[self.words..]);
        let call = Call { name, args, clock };
        let op = match &self.form {
            Form::Typed(parse) => parse(call)?,
            Form::Words(executor) => Words::parse(executor, call)?.into(),
        };
        debug_assert!(
            op.level() <= self.level(),
            "the row of {name} has too low a level"
        );
        Ok(op)
    }
}

/// What becomes of a command between `MULTI` and `EXEC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InTransaction {
    /// It is carried out by `EXEC`.
    Queued,
    /// It is carried out at once.
    AtOnce,
    /// It is refused, and so is `EXEC`.
    Refused,
}

/// Commands that need the state of the connection or of the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Local {
    /// `ACL`.
    Acl(Acl),
    /// `AUTH`.
    Auth,
    /// `CLIENT`.
    Client(Client),
    /// `COMMAND`.
    Command(Query),
    /// `CONFIG GET`.
    ConfigGet,
    /// `HELLO`.
    Hello,
    /// `MEMORY STATS`.
    MemoryStats,
    /// The subcommand `HELP` of any command.
    Help,
    /// `SLOWLOG`, `LATENCY`, and `CONFIG SET` for their settings.
    Instrument(Instrument),
    /// `SCRIPT KILL`, `FUNCTION KILL`.
    Kill(Killed),
    /// `LASTSAVE`.
    LastSave,
    /// `MONITOR`.
    Monitor,
    /// `READONLY`.
    ReadOnly,
    /// `READWRITE`.
    ReadWrite,
    /// `CONFIG RESETSTAT`.
    ResetStat,
    /// `SELECT`.
    Select,
    /// `TIME`.
    Time,
    /// `UNWATCH`.
    Unwatch,
    /// `WAIT`.
    Wait,
    /// `WAITAOF`.
    WaitAof,
}

/// What is asked of the instruments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Instrument {
    /// `CONFIG SET`.
    ConfigSet,
    /// `LATENCY DOCTOR`.
    LatencyDoctor,
    /// `LATENCY GRAPH`.
    LatencyGraph,
    /// `LATENCY HISTOGRAM`.
    LatencyHistogram,
    /// `LATENCY HISTORY`.
    LatencyHistory,
    /// `LATENCY LATEST`.
    LatencyLatest,
    /// `LATENCY RESET`.
    LatencyReset,
    /// `SLOWLOG GET`.
    SlowlogGet,
    /// `SLOWLOG LEN`.
    SlowlogLen,
    /// `SLOWLOG RESET`.
    SlowlogReset,
}

/// Subcommands of `ACL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acl {
    /// `CAT`.
    Cat,
    /// `DELUSER`.
    DelUser,
    /// `DRYRUN`.
    DryRun,
    /// `GENPASS`.
    GenPass,
    /// `GETUSER`.
    GetUser,
    /// `LIST`.
    List,
    /// `LOG`.
    Log,
    /// `SETUSER`.
    SetUser,
    /// `USERS`.
    Users,
    /// `WHOAMI`.
    WhoAmI,
}

/// Subcommands of `CLIENT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    /// `CACHING`.
    Caching,
    /// `GETNAME`.
    GetName,
    /// `GETREDIR`.
    GetRedir,
    /// `ID`.
    Id,
    /// `INFO`.
    Info,
    /// `KILL`.
    Kill,
    /// `LIST`.
    List,
    /// `REPLY`.
    Reply,
    /// `SETINFO`.
    SetInfo,
    /// `SETNAME`.
    SetName,
    /// `TRACKING`.
    Tracking,
    /// `TRACKINGINFO`.
    TrackingInfo,
    /// `UNBLOCK`.
    Unblock,
}

/// What `COMMAND` is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// No subcommand.
    All,
    /// `COUNT`.
    Count,
    /// `DOCS`.
    Docs,
    /// `GETKEYS`.
    GetKeys,
    /// `GETKEYSANDFLAGS`.
    GetKeysAndFlags,
    /// `INFO`.
    Info,
    /// `LIST`.
    List,
}

/// Commands that need other servers and are not one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    /// A command on all keys.
    AllKeys(AllKeys),
    /// `CLUSTER`.
    Cluster(Cluster),
    /// `INFO`.
    Info,
    /// A command about loaded code.
    Library(Library),
    /// A command about subscribers.
    Pubsub(Pubsub),
    /// `ROLE`.
    Role,
    /// `SENTINEL`.
    Sentinel(Sentinel),
}

/// Subcommands of `SENTINEL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sentinel {
    /// `GET-MASTER-ADDR-BY-NAME`.
    Address,
    /// `MASTER`.
    Master,
    /// `MASTERS`.
    Masters,
    /// `MYID`.
    MyId,
    /// `CKQUORUM`.
    Quorum,
    /// `REPLICAS`, `SLAVES`.
    Replicas,
    /// `SENTINELS`.
    Sentinels,
}

/// Commands about subscribers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pubsub {
    /// `PUBSUB CHANNELS`, `SHARDCHANNELS`.
    Channels(Kind),
    /// `PUBSUB NUMPAT`.
    Patterns,
    /// `SUBSCRIBE`, `PSUBSCRIBE`, `SSUBSCRIBE`.
    Subscribe(Kind),
    /// `PUBSUB NUMSUB`, `SHARDNUMSUB`.
    Subscribers(Kind),
    /// `UNSUBSCRIBE`, `PUNSUBSCRIBE`, `SUNSUBSCRIBE`.
    Unsubscribe(Kind),
}

/// Commands on all keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllKeys {
    /// `FLUSHALL`.
    Flush,
    /// `FLUSHDB`.
    FlushDatabase,
    /// `KEYS`.
    Keys,
    /// `RANDOMKEY`.
    Random,
    /// `SCAN`.
    Scan,
    /// `DBSIZE`.
    Size,
    /// `SWAPDB`.
    Swap,
}

/// Subcommands of `CLUSTER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cluster {
    /// Any that would change the slots or the members.
    Change,
    /// `COUNTKEYSINSLOT`.
    CountKeysInSlot,
    /// `GETKEYSINSLOT`.
    GetKeysInSlot,
    /// `INFO`.
    Info,
    /// `KEYSLOT`.
    KeySlot,
    /// `LINKS`.
    Links,
    /// `MYID`.
    MyId,
    /// `MYSHARDID`.
    MyShardId,
    /// `NODES`.
    Nodes,
    /// `REPLICAS`, `SLAVES`.
    Replicas,
    /// `SHARDS`.
    Shards,
    /// `SLOTS`.
    Slots,
}

/// Commands that are not queued in a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// `DISCARD`.
    Discard,
    /// `EXEC`.
    Exec,
    /// `MULTI`.
    Multi,
    /// `QUIT`.
    Quit,
    /// `RESET`.
    Reset,
    /// `WATCH`.
    Watch,
}

impl Action {
    /// Whether it changes how replies are sent, shows or ends connections, shows the time, or
    /// shows or resets what was counted: the replies before it must have been sent.
    pub fn changes_replies(&self) -> bool {
        use {Control::*, Local::*};
        match self {
            Action::Local(Client(self::Client::Caching)) => false,
            Action::Local(Hello | Client(_) | Instrument(_) | Monitor | ResetStat | Time)
            | Action::Remote(Remote::Pubsub(_))
            | Action::Control(Reset) => true,
            Action::Local(
                Acl(_) | Auth | Command(_) | ConfigGet | Help | LastSave | MemoryStats | ReadOnly
                | ReadWrite | Kill(_) | Select | Unwatch | Wait | WaitAof,
            )
            | Action::Control(Discard | Exec | Multi | Quit | Watch)
            | Action::Parse(_)
            | Action::Script(..)
            | Action::Answer(_)
            | Action::Remote(_)
            | Action::Search(_)
            | Action::Container => false,
        }
    }
}
