/** The FAILURE messages that clients recognize. Released versions match them too (design rules, "Error reasons"). */

// oxlint-disable typescript/no-unnecessary-type-assertion -- isolatedDeclarations cannot infer the type of a RegExp

/**
 * `text` is what a server sends. `pattern` is what a client accepts, also from the last release and C dqlite. Without a pattern,
 * the text may appear anywhere in the message, because other errors quote it.
 */
export const FAILURES = {
  noDatabase: { text: 'no database opened', pattern: /^no database opened/ as RegExp },
  noStatement: { text: 'no statement with the given id', pattern: /^no statement with/ as RegExp },
  unknownRequest: { text: 'unrecognized request type', pattern: /^unrecognized request/ as RegExp },
  nothingToDump: { text: 'database does not exists', pattern: /^database does not exists/ as RegExp },
  /** The last message on a connection. The server has not run, and will not run, any request that is still unanswered. */
  shuttingDown: { text: 'this node is shutting down', pattern: /^this node is shutting down$/ as RegExp },
  /** The server rolled the transaction back before this statement could commit it. */
  transactionAborted: {
    text: (cause: string): string => `the transaction was rolled back: ${cause}; send ROLLBACK to continue`,
    pattern: /^the transaction was rolled back: / as RegExp,
  },
  /** A planned leader change has aborted the holder of the write lock (design rules, "Drain"). */
  handover: { text: 'leadership is being transferred to another node' },
  missingDatabase: {
    text: (name: string): string => `the database ${JSON.stringify(name)} does not exist`,
    pattern: /^the database ".*" does not exist$/ as RegExp,
  },
  changeInProgress: {
    text: 'a configuration change is already in progress',
    pattern: /^a configuration change/ as RegExp,
  },
  /** The member has the role already, or the role is unknown. */
  invalidRole: { text: 'server role is not valid' },
  memberUnreachable: {
    text: 'no connection to remote server available',
    pattern: /^no connection to remote server/ as RegExp,
  },
  invalidPermissionChange: {
    text: (cause: string): string => `invalid permission change: ${cause}`,
    pattern: 'invalid permission change',
  },
  needsAdmin: {
    text: 'this client has no right to administer the cluster',
    lockoutText:
      'you would no longer be able to administer the cluster: use the cluster secret, or grant yourself the "admin" permission first',
    pattern: 'administer the cluster',
  },
  noMemberCa: {
    text: 'permissions are on, but this node cannot tell clients from members: set its --tls-member-ca (tls.memberCa), if necessary to the same file as --tls-ca',
    pattern: 'cannot tell clients from members',
  },
  writeQueue: {
    text: (wait: string, ahead: number, waiting: number): string =>
      `this write waited ${wait} in a queue, while ${ahead} writers ahead of it held the lock in turn (${waiting} more waiting)`,
    pattern: ' in a queue',
  },
  /** The statement exceeded the time limit on the node's main thread. */
  stepTimeout: {
    text: 'the statement ran longer than one step may take (maxStepMs)',
    pattern: /^the statement ran longer than one step may take \(maxStepMs\)$/ as RegExp,
  },
  /** A step timeout, or an error that quotes one, such as that of an aborted transaction. */
  causedByStepTimeout: { pattern: 'the statement ran longer than one step may take (maxStepMs)' },
  conflict: {
    text: 'this transaction was rolled back because a concurrent transaction changed data that it had read. Retry it',
  },
  /** The transaction conflicts with every commit, because one of its reads cannot be replayed. */
  lockConflict: {
    text: 'this transaction was rolled back because a concurrent transaction changed data that it had read. Retry it with the write lock, because it has a search or a long read',
  },
  /** Retries without the lock can keep conflicting. Requires `feature.optimistic`. */
  rowidConflict: {
    text: 'this transaction was rolled back because a concurrent transaction took the id of a row that it had inserted. Retry it',
  },
  foreignKeysStayOn: {
    text: 'this statement would change rows in other tables through foreign key actions, because PRAGMA foreign_keys=OFF has no effect inside a transaction. Run the pragma before BEGIN on the same connection (reserve() in the client), and turn foreign keys back on after COMMIT',
    pattern: 'foreign_keys=OFF',
  },
  /** An online index build has failed for a reason that a build under the write lock does not have. */
  cannotBuildOnline: {
    text: (cause: string): string => `the index cannot be built online: ${cause}`,
    pattern: 'the index cannot be built online: ',
  },
  unknownTimeZone: { text: 'unknown time zone' },
  runnerExited: {
    text: (cause: string): string => `the worker thread running the statement exited: ${cause}`,
    pattern: 'the worker thread running the statement exited: ',
  },
  /** The server appends advice, which differs between releases. */
  cannotShrink: {
    text: 'a member of the cluster runs a dqlite version that cannot shrink databases (VACUUM, auto_vacuum, delete_database), or a member has not responded since this node became leader',
  },
  /** The server passes on a handshake error of `base/host/tls`. */
  certificateRejected: { pattern: 'its certificate' },
} as const;

export type FailureReason = keyof typeof FAILURES;

/** Whether a FAILURE, or an error made from one, has this reason. Callers check the result code. */
export function hasReason({ message }: { readonly message: string }, reason: FailureReason): boolean {
  const entry = FAILURES[reason];
  const pattern = 'pattern' in entry ? entry.pattern : entry.text;
  return typeof pattern === 'string' ? message.includes(pattern) : pattern.test(message);
}
