/** Errors of membership requests, with the texts of C raft where it has them (wire spec section 4.6). */

import {
  SQLITE_BUSY,
  SQLITE_ERROR,
  SQLITE_IOERR_LEADERSHIP_LOST,
  SQLITE_IOERR_NOT_LEADER,
} from '../lib/sqlite-codes.ts';
import type { RaftErrorCode } from '../raft/index.ts';

export interface Failure {
  readonly code: number;
  readonly message: string;
}

export function membershipFailure(error: RaftErrorCode): Failure {
  switch (error) {
    case 'notLeader':
      return { code: SQLITE_IOERR_NOT_LEADER, message: 'server is not the leader' };
    case 'leadershipLost':
      return { code: SQLITE_IOERR_LEADERSHIP_LOST, message: 'server has lost leadership' };
    case 'cannotChange':
      return { code: SQLITE_BUSY, message: 'a configuration change is already in progress' };
    case 'duplicateId':
      return { code: SQLITE_ERROR, message: 'server ID already in use' };
    case 'duplicateAddress':
      return { code: SQLITE_ERROR, message: 'server address already in use' };
    case 'badId':
      return { code: SQLITE_ERROR, message: 'server ID is not valid' };
    case 'badRole':
      return { code: SQLITE_ERROR, message: 'server role is not valid' };
    case 'notFound':
      return { code: SQLITE_ERROR, message: 'Resource not found' };
    case 'noConnection':
      return { code: SQLITE_ERROR, message: 'no connection to remote server available' };
    case 'lastVoter':
      return {
        code: SQLITE_ERROR,
        message: 'the last voter cannot be removed or demoted: the cluster would have no leader',
      };
  }
}
