/** Errors for membership requests, with C raft's messages where they exist (wire spec section 4.6). */

import {
  SQLITE_BUSY,
  SQLITE_ERROR,
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
} from '../../base/lib/sqlite-codes.ts';
import type { RaftErrorCode } from '../raft/index.ts';
import type { RequestFailure } from './gateway-node.ts';

const FAILURES: Readonly<Record<RaftErrorCode, RequestFailure>> = {
  notLeader: { code: SQLITE_IOERR_NOT_LEADER, message: 'server is not the leader' },
  leadershipLost: { code: SQLITE_IOERR_LEADERSHIP_LOST, message: 'server has lost leadership' },
  cannotChange: { code: SQLITE_BUSY, message: 'a configuration change is already in progress' },
  duplicateId: { code: SQLITE_ERROR, message: 'server ID already in use' },
  duplicateAddress: { code: SQLITE_ERROR, message: 'server address already in use' },
  badId: { code: SQLITE_ERROR, message: 'server ID is not valid' },
  badRole: { code: SQLITE_ERROR, message: 'server role is not valid' },
  notFound: { code: SQLITE_ERROR, message: 'Resource not found' },
  noConnection: { code: SQLITE_ERROR, message: 'no connection to remote server available' },
  notClosed: {
    code: SQLITE_ERROR,
    message:
      'the witness did not confirm the change: restore access to its store and retry, or turn the witness off first',
  },
  lastVoter: {
    code: SQLITE_ERROR,
    message: 'the last voter cannot be removed or demoted: the cluster would have no leader',
  },
};

export const membershipFailure = (error: RaftErrorCode): RequestFailure => FAILURES[error];
