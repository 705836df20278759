/**
 * Numbers of the client protocol: types of messages and values, markers, roles and error codes (wire spec sections 1.2,
 * 2.2, 3.0, 4.1 and 4.6). The names are those of dqlite.
 */

/**
 * The client sends one of these as the first eight bytes of a connection. The server does not answer. It closes the
 * connection after any other value.
 */
export const protocolVersion = {
  current: 0x1n,
  /** The protocol before dqlite 1.0. The only difference: the response to LEADER has only the address. */
  legacy: 0x86104dd760433fe5n,
} as const;

export const requestType = {
  leader: 0,
  client: 1,
  heartbeat: 2,
  open: 3,
  prepare: 4,
  exec: 5,
  query: 6,
  finalize: 7,
  execSql: 8,
  querySql: 9,
  interrupt: 10,
  connect: 11,
  add: 12,
  assign: 13,
  remove: 14,
  dump: 15,
  cluster: 16,
  transfer: 17,
  describe: 18,
  weight: 19,
  /** These two only in dqlite-node. */
  witness: 228,
  witnessSync: 229,
  /** These two only in dqlite-node, for servers that have granted the feature `fencing`. */
  epoch: 230,
  lease: 231,
  /** Only in dqlite-node, for servers that have granted the feature `multiplex`. */
  multiplex: 232,
  /** Only in dqlite-node. */
  log: 235,
  /** Only in dqlite-node. */
  statistics: 237,
  /** Only in dqlite-node. C dqlite answers that it does not know this type. */
  found: 240,
  /** Only in dqlite-node, for servers that have granted the feature `report`. */
  report: 241,
  /** Only in dqlite-node, between members. */
  http: 242,
  /** Only in dqlite-node. */
  readIndex: 243,
  /** Only in dqlite-node. */
  rights: 244,
  /** Only in dqlite-node. */
  databases: 245,
  /** Only in dqlite-node, for servers that have granted the feature `uploads`. */
  upload: 246,
  /** Only in dqlite-node. */
  prove: 247,
  /** Only in dqlite-node, for servers that have granted the feature `changes`. */
  changes: 248,
  /** Only in dqlite-node. */
  follow: 249,
  /** These three only in dqlite-node, for servers that have granted the feature `receipts`. */
  session: 250,
  tag: 251,
  outcome: 252,
  /** These two only in dqlite-node, for servers that have granted the feature `watch`. */
  watch: 253,
  retain: 254,
  /** Only in dqlite-node, for servers that have granted the feature `forks`. */
  fork: 239,
  /** Only in dqlite-node, for servers that have granted the feature `live`. */
  live: 238,
} as const;

export type RequestKind = keyof typeof requestType;

/**
 * The id in the CLIENT request with which clients of this project ask for features. WELCOME lists the features that the
 * server grants. Other servers ignore the id, and their response has no list (wire spec section 3.2.1).
 */
export const EXTENSION_ID = 0x2b65_646f_6e6c_7164n; // "dqlnode+"

/** Features of dqlite-node that client and server can agree on, as bits. */
export const feature = {
  /**
   * Rows have values as they are stored, and the declared types of their columns. Text values may contain NUL, also in
   * parameters.
   */
  storedValues: 1,
  /** A name in double quotes must exist. Otherwise it would be a string. */
  strictNames: 2,
  /** WELCOME contains the identity of the server's cluster. */
  clusterId: 4,
  /** The server supports REPORT. */
  report: 8,
  /** A FAILURE states whether rows stay changed that the statement changed before its error. */
  keptRows: 16,
  /**
   * The server reads its own copy of the database for this client, whether it leads or not. It rejects everything else.
   */
  localReads: 32,
  /** The server supports UPLOAD. */
  uploads: 64,
  /** The server runs queries while the responses to those before them wait for other voters. */
  readsAhead: 128,
  /** The flags of OPEN are the time in milliseconds that writes wait for the lock. */
  lockTimeout: 256,
  /** The server supports CHANGES. */
  changes: 512,
  /** The server accepts CHANGES with a base, and rejects pages that were built on an outdated version. */
  changesBase: 1024,
  /** Optimistic transactions assign rowids in commit order, and their COMMIT may name rowids that can be reassigned. */
  provisionalIds: 2048,
  /** The server supports SESSION, TAG and OUTCOME. */
  receipts: 4096,
  /** The server supports WATCH and RETAIN. */
  watch: 8192,
  /** The server supports FORK. */
  forks: 16_384,
  /** The server supports LIVE. */
  live: 32_768,
  /** The server supports MULTIPLEX. */
  multiplex: 65_536,
  /** The header of each response reports the connection's transaction status. */
  transactionStatus: 131_072,
  /** A statement whose header has the transaction status `open` runs after an implicit BEGIN IMMEDIATE. */
  lazyBegin: 262_144,
  /** The server supports EPOCH and LEASE. */
  fencing: 1_048_576,
  /** OPEN fails if the database does not exist, and deleting the database ends the session. */
  mustExist: 16_777_216,
  /** WATCH accepts a pattern of database names, and channels accept WATCH and LIVE. */
  manyDatabases: 33_554_432,
} as const;

/** What a LIVE request does. */
export const liveAction = { open: 0, subscribe: 1, next: 2, end: 3 } as const;

/** The maximum size of a LIVE request's body. */
export const MAX_LIVE_BYTES: number = 257 * 1024;

/** The options of an UPLOAD request, as bits. */
export const uploadOption = {
  /** The chunk is the last one of the file. */
  last: 1,
  /** The file takes the place of all that the database has. Otherwise the database must be empty. */
  replace: 2,
} as const;

/** The options of a COPY response, as bits. */
export const mirrorOption = {
  /** The copy has the state of one moment, with this message and those before it. */
  last: 1,
  /** The schema may be another one although its cookie is the same. */
  newSchema: 2,
  /** The message lists the changed pages, and contains only some pages. */
  partial: 4,
} as const;

/** Set in the size of a FOLLOW request if the client accepts a partial mirror of a larger database. */
export const FOLLOW_PARTIAL = 1;
/** Set in the high half of a word that a partial mirror sends, if the word is a request for pages. */
export const FETCH_FLAG: number = 2 ** 31;

/** The options of a SESSION request, as bits. */
export const sessionOption = {
  /** An idle transaction is rolled back only when another writer wants the lock. */
  keepsIdleLock: 1,
} as const;

/** What an OUTCOME response states about a tagged request. */
export const outcomeState = {
  /** It was not committed, and never will be. */
  absent: 0,
  committed: 1,
  /** The server lacks the receipts of that time. */
  forgotten: 2,
} as const;

/** Two types have two forms each. The client knows from its request which one to expect. */
export const responseType = {
  failure: 0,
  server: 1,
  legacyServer: 1,
  welcome: 2,
  servers: 3,
  serversV0: 3,
  db: 4,
  stmt: 5,
  result: 6,
  rows: 7,
  empty: 8,
  files: 9,
  metadata: 10,
  /** Only in dqlite-node. */
  log: 235,
  /** Only in dqlite-node. */
  report: 240,
  /** Only in dqlite-node. */
  readIndex: 241,
  /** Only in dqlite-node. */
  copy: 242,
  /** Only in dqlite-node. */
  tagged: 243,
  /** Only in dqlite-node. */
  outcome: 244,
  /** Only in dqlite-node. */
  event: 245,
  /** Only in dqlite-node. */
  live: 246,
} as const;

export type ResponseKind = keyof typeof responseType;

export const valueType = {
  integer: 1,
  float: 2,
  text: 3,
  blob: 4,
  null: 5,
  /** Seconds since 1970 in UTC. Only in rows. */
  unixtime: 9,
  iso8601: 10,
  boolean: 11,
  /** Only in dqlite-node: text that has a NUL, with its length like a BLOB. */
  countedText: 12,
} as const;

export type ValueType = (typeof valueType)[keyof typeof valueType];

/** All eight bytes of the word that ends a ROWS body have this value. No row can begin with it. */
export const rowsMarker = {
  /** The result is complete. */
  done: 0xff,
  /** Another ROWS message follows. */
  part: 0xee,
} as const;

/** The roles in the client protocol. The raft configuration has other numbers for them. */
export const clientRole = { voter: 0, standby: 1, spare: 2 } as const;

export type ClientRole = (typeof clientRole)[keyof typeof clientRole];
